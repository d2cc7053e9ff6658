# symphony run smoke
description: Does everything work here? Three agents, two rounds, a minute.
extends: gossip
agents: 3
rounds: 2
learner:
  steps: 1
  prompts: 4
  samples: 4
tasks:
  held_out: 4
  evaluate_every: 1
limits:
  at_once: 1  # a second process would take longer to start than the run itself
