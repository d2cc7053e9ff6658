steps:
  when: With `--epsilon`
  values:
    rounds: 24
    learner.steps: 1
    learner.beta2: 0.99
    learner.learning_rate: 0.08
  reason: Few large steps on large batches dilute the noise.

layers:
  when: With `--epsilon`
  values:
    privacy.layers: 0.4
  reason: Noise in earlier layers costs more than they learn.

rows:
  when: With `--epsilon`, which also removes the memory, curriculum and shared reward
  values:
    tasks.validation: 0
    tasks.patience: 0
    tasks.order: random
  reason: Only the noisy sum may read the rows.

learner:
  when: With `--epsilon`
  values:
    learner.adjust_logits: false
    learner.schedule: linear
  reason: Label counts are private, and a decaying rate averages the noise.

targets:
  when: With `--epsilon` and targets
  values:
    privacy.clip: 4.0
  reason: A lower norm weights a solved row like a wrong one.

sampling:
  when: With `--epsilon` and no targets
  values:
    learner.normalization: token
    learner.scale_rewards: group
  reason: A unit's gradient must not be small compared with the noise.

whitening:
  when: With `--epsilon` and new factors of LoRA
  values:
    privacy.whiten: 64
  reason: The directions that all inputs share amplify the noise.

labels:
  when: With `--epsilon`, a new adapter and labels
  values:
    privacy.warm_start: 20
  reason: Made-up rows teach the labels' names at no cost in privacy.

frozen:
  when: With `--epsilon` and tools
  values:
    adapter.kind: lora_fa
  reason: Only LoRA's B trains.
