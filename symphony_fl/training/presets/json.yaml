schema:
  when: JSON, tool calls or label sets, without reasoning
  values:
    learner.learning_rate: 0.004
    learner.prompts: 1
    learner.supervised: 8
  reason: Targets teach a schema faster than samples.

fields:
  when: JSON
  values:
    learner.samples: 2
    learner.supervised: 16
  reason: With few targets, a small model fills optional fields that should be left out.
