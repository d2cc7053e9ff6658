# symphony run qlora
# On a GPU, add model.dtype=bfloat16. On your data: symphony train FILE --model NAME model.quantization=nf4
description: Two agents on SmolLM2-1.7B-Instruct in 4 bit (QLoRA, 9.0 M trainable parameters). Runs on a CPU; downloads 3.4 GB.
extends: smollm2
model:
  name: HuggingFaceTB/SmolLM2-1.7B-Instruct
  quantization: nf4
  device: auto
learner:
  steps: 2
  prompts: 4
