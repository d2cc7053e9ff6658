# symphony run default
# Four agents on a ring. A shared bootstrap teaches the model the proposal format; after that, no tasks are provided.
# Each agent proposes and solves tasks for its own two or three skills, and learns the rest from its neighbours. The
# shared reward directs 30 % of each agent's training to the network's weakest skills, including other agents' skills.
# `clip` limits the influence of a Byzantine agent and leaves honest updates unchanged.
description: The main job. Agents write their own tasks, and teach each other by gossip; the 5 % largest changes, one bit each.
extends: given_tasks
learner:
  prompts: 32
exchange:
  robust: clip
memory:
  name: episodic
  capacity: 20000
curriculum:
  name: learnability
  mastery: 0.5
selfplay:
  name: cells
  bootstrap: 700
  weight: 0.05
  kl: 1
reward:
  name: shared
  use: curriculum
  reach: network
  weight: 0.3
  probes: 8
