cloze:
  when: Documents
  values:
    learner.temperature: 0.7
    learner.learning_rate: 0.001
  reason: The model learns from cloze questions.

start:
  when: Documents
  values:
    selfplay.name: grounded
    selfplay.passages: 0
  reason: Only the proposer's warm start has a measured gain.

warm:
  when: Documents, after the warm start
  values:
    learner.learning_rate: 0.0004
  reason: Large steps would undo the warm start.

sampling:
  when: Documents, with only the warm start
  values:
    learner.prompts: 2
    learner.supervised: 0
  reason: Cloze targets would undo the warm start.

targets:
  when: Documents, with written questions or no warm start
  values:
    learner.prompts: 1
    learner.supervised: 4
  reason: Quoted spans are targets.
