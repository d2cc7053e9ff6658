practice:
  when: Every run
  values:
    memory.name: episodic
    curriculum.name: learnability
    reward.name: shared
    reward.use: curriculum
    reward.weight: 0.3
  reason: Agents practise the tasks that they sometimes solve, and that the network scores low on.

gossip:
  when: Every run
  values:
    topology.name: full
    exchange.rule.name: epidemic
    exchange.rule.eta: 0.0
    exchange.selection.name: topk
    exchange.codec.name: sign
  reason: The signs of the largest changes give the most accuracy per byte.

completions:
  when: Every run
  values:
    tracking.completions: 20
  reason: A rising reward proves nothing, so some completions are stored.

step:
  when: Every run
  values:
    learner.steps: 3
    learner.prompts: 2
    learner.samples: 4
    learner.learning_rate: 0.0005
  reason: Short rounds suit a small model on a CPU.

momentum:
  when: Every run
  values:
    learner.beta1: 0.5
  reason: With more, an agent's momentum outlives the shared state at which it was computed.

backtrack:
  when: The built-in learner, without `--epsilon`
  values:
    learner.backtrack: true
  reason: A change that blows up the loss must not reach the other agents.

short:
  when: Answers of up to 32 tokens
  values:
    learner.prompts: 8
  reason: Short samples are cheap.

epidemic:
  when: Up to 8 agents
  values:
    exchange.rule.name: epidemic
    exchange.rule.decay: 0.5
    exchange.selection.name: topk
    exchange.selection.density: 0.012
  reason: Every agent receives every update.

unmatched:
  when: Without `exchange.rule.match_rate`
  values:
    exchange.selection.density: 0.05
  reason: The outer step is not matched to the compression.

tree:
  when: More agents, unless an option conflicts
  values:
    exchange.rule.name: tree
    exchange.rule.decay: 0.5
    exchange.selection.name: cyclic
    exchange.selection.density: 0.5
  reason: Relays sum the updates, so an agent's traffic does not grow with the network.

held_out:
  when: No test rows
  values:
    tasks.held_out: 200
  reason: It bounds the time of an evaluation.

validation:
  when: Sources that can validate
  values:
    tasks.validation: 64
    tasks.patience: 3
  reason: The best adapter is exported, and a plateau ends the run.
