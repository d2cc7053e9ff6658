# symphony run async2_full
# The baseline for async2_decentralized: all weights are broadcast in float32 after every step.
extends: async1_centralized
description: Rollouts two steps old from workers that hand on whole float32 weights.
strategy:
  lag: 2
  fanout: 2
