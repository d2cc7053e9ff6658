sampling:
  when: Reward functions
  values:
    learner.scale_rewards: group
    learner.temperature: 0.7
    learner.kl: 0.1
  reason: The KL term keeps the language intact, and scaled advantages let it suit any reward.
