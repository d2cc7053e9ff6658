# symphony run reward_model
# Each agent trains a reward model on its preference pairs and optimizes against it with GRPO. The reward model stays
# on the device.
description: As feedback, but preferences become a reward model, and the agents learn from its rewards (GRPO).
extends: feedback
feedback:
  preferences: grpo
