# symphony run specialists
# Five agents on a ring, two skills each. Agents send few parameters and keep their unsent residual, so each becomes an
# expert in its own skills and stays mediocre in the rest. This makes request routing matter.
description: The main job among experts. Agents keep what they learnt, and send the 1 % largest changes.
extends: default
agents: 5
exchange:
  rule:
    keep: 1
  selection:
    density: 0.01
  robust: none
reward: local
