# symphony run sync_centralized
# Section 6.2, "synchronous centralized", the upper bound: one server alternates sampling and training, always with the
# latest weights. The sample count matches given_tasks: 4 agents x 15 rounds x 8 steps x 16 prompts x 8.
description: One server that samples and trains in turn, with the newest weights. The upper bound of section 6.2.
strategy:
  name: centralized
  lag: 0
  parts: 4
agents: 1
rounds: 120
seed: 0
learner:
  steps: 1
  prompts: 64
tasks:
  split: all
  evaluate_every: 24
exchange:
  selection: dense
  codec: float32
