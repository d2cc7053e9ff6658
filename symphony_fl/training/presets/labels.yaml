targets:
  when: Labels
  values:
    learner.learning_rate: 0.004
  reason: It is half of the best rate on SNIPS, since twice the best diverges.

uneven:
  when: Labels in separate files, on devices or in a skewed partition
  values:
    learner.adjust_logits: true
  reason: Agents with skewed labels would cancel each other's updates.

many:
  when: Over 20 labels, which also double `learner.supervised`
  values:
    learner.prompts: 1
    learner.samples: 2
  reason: The prompt omits these labels, so GRPO rarely samples the right one.

votes:
  when: Mostly unlabelled rows, or `--unlabelled`
  values:
    selfplay.name: votes
  reason: The model's confident votes label the other rows.
