# symphony run feedback
# Simulated raters prefer answers by a rule that is hidden from the agents. Each agent trains on a quarter of 800
# preference pairs alongside its tasks, and shares the result through its usual updates.
# The "people" below are these simulated raters; no human feedback is involved.
description: Agents learn people's taste from preferences (DPO), a quarter of the pairs each, beside their own tasks.
extends: given_tasks
rounds: 12
learner:
  steps: 4
feedback:
  name: lessons
  source: taste
  preferences: dpo
  learning_rate: 0.002
