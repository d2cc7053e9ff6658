# symphony run smollm2
description: Two agents on SmolLM2-135M-Instruct, arithmetic and word problems, on two cores in minutes.
extends: given_tasks
agents: 2
rounds: 4
model:
  name: smollm2
  dtype: float32 # most CPUs are several times slower in bfloat16
adapter:
  rank: 8
  alpha: 16
learner:
  steps: 4
  prompts: 6
  samples: 8
  learning_rate: 3.0e-4
  max_new_tokens: 12
exchange:
  rule:
    eta: 3 # the run is too short for error feedback to deliver the unsent residual
tasks:
  skills: [addition, larger, first_letter, word_problem]
  split: disjoint
  held_out: 12
  evaluate_every: 4
