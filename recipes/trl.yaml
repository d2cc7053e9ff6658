# symphony run trl
description: Two agents train SmolLM2-135M-Instruct with TRL's GRPOTrainer and sequence-level ratios.
extends: smollm2
learner:
  name: trl
  steps: 2
  prompts: 4
  samples: 8
  learning_rate: 3.0e-4
  max_new_tokens: 12
  inner_epochs: 2 # in the first epoch, every importance ratio is 1
  config: # GRPOConfig settings; list them with `symphony options learner.config`
    loss_type: grpo
    importance_sampling_level: sequence
