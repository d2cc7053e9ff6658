questions:
  when: Databases
  values:
    selfplay.name: queries
  reason: A grammar writes the questions.

targets:
  when: Databases
  values:
    learner.learning_rate: 0.004
    learner.supervised: 12
    learner.warmup: 2
  reason: The generated queries are targets, which give the gain.

sampling:
  when: Databases
  values:
    learner.normalization: token
    learner.scale_rewards: group
    learner.temperature: 0.7
  reason: The supervised loss would otherwise outweigh the policy gradient tenfold.

slow:
  when: Databases, with 1B to 3B parameters
  values:
    learner.prompts: 1
    learner.samples: 2
  reason: Sampling takes most of a step.

capable:
  when: Databases, from 3B parameters
  values:
    learner.supervise: unsolved
    learner.supervised: 6
  reason: Such a model solves many questions without a target.

exchange:
  when: Databases, with `topk`
  values:
    exchange.selection.density: 0.25
  reason: The noise of a sparser exchange slows the learning of a language.
