# symphony frontier curriculum "curriculum curriculum.name=uniform" --seeds 0 1 2
# Compares the sample efficiency of the curriculum with uniform sampling when most tasks are initially too hard.
description: Two agents learn alone from questions of up to sixteen letters, drawn by what they sometimes solve.
extends: gossip
strategy: isolated
agents: 2
rounds: 40
learner:
  max_new_tokens: 34
tasks:
  skills: [reverse_far, sort_far, duplicate_far, next_far, swap_far, rotate_far, max_far, min_far]
  split: all
  held_out: 160
  evaluate_every: 2
memory:
  name: episodic
  capacity: 50000
curriculum:
  name: learnability
  mastery: 0.5
  by: cell
