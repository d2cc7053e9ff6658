# symphony run centralized_selfplay
# One agent trains on all skills, and proposes and solves as many tasks as the default recipe's four agents combined.
description: Self-play in one place, on all skills. What the main job would learn without a network to cross.
extends: isolated_selfplay
agents: 1
learner:
  prompts: 128
tasks:
  split: all
