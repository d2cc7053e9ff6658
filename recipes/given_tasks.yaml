# symphony run given_tasks
# Four agents on a ring. Each trains only on its own two or three skills and learns the rest from its neighbours. All
# agents rebuild the same shared state from the sparse, signed updates forwarded along the ring.
description: Tasks are given, all else as in the main job, whose upper baseline this is. Agents teach each other by gossip; the 5 % largest changes, one bit each.
strategy: gossip
agents: 4
rounds: 15
seed: 0
learner:
  steps: 8
tasks:
  evaluate_every: 3
topology: ring
exchange:
  rule:
    name: epidemic
    combine: agents
    eta: 1.5
  selection:
    name: topk
    density: 0.05
  codec: sign
