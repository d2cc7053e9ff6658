# symphony run selfplay
# A bootstrap teaches the proposal format. After that, agents train only on tasks that they propose.
description: No tasks are given. Agents write their own, solve them, and gossip what they learn.
extends: gossip
rounds: 20
learner:
  prompts: 32
memory:
  name: episodic
  capacity: 20000
curriculum:
  name: learnability
  mastery: 0.5
selfplay:
  name: cells
  bootstrap: 700
  weight: 0.2
