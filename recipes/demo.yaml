# symphony demo --model HuggingFaceTB/SmolLM2-135M-Instruct
# The rows are the bundled model-written samples: enough to try the console, too few to measure anything.
description: Two agents on a pretrained model answer word problems and trivia, and train on corrections from the console.
extends: smollm2
rounds: 8
model:
  device: auto
learner:
  steps: 1
  prompts: 2
  samples: 4
  max_new_tokens: 256
tasks:
  skills: [gsm8k, nq]
  split: all
  held_out: 4
  evaluate_every: 2
feedback:
  name: lessons
  demonstrations: sft
  steps: 2
  batch: 4
  replay: 0
  learning_rate: 3.0e-4
