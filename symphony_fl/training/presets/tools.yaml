step:
  when: Environments and tools
  values:
    learner.steps: 2
    learner.prompts: 4
    learner.samples: 8
    learner.supervised: 0
    learner.learning_rate: 0.0006
    learner.temperature: 0.8
  reason: Episodes have no targets, and a large group is likelier to hold a success.

loss:
  when: Environments and tools
  values:
    learner.objective: likelihood
    learner.normalization: token
    learner.kl: 0.0
    learner.kl_correction: false
    learner.kl_reference: base
  reason: Rarely solved tasks weigh more, and the model must move far from its start.

penalty:
  when: Environments and tools
  values:
    learner.truncation_penalty: 0.2
    learner.scale_rewards: none
  reason: The penalty alone, scaled up, would teach giving up.

order:
  when: Environments and tools
  values:
    tasks.order: random
  reason: The curriculum draws the kinds of task.

exploration:
  when: Environments and tools, without reasoning
  values:
    learner.explore: 3
  reason: GRPO cannot learn a call that is never sampled.

reward:
  when: Environments and tools, with a shared curriculum
  values:
    reward.weight: 0.9
  reason: The general weight changes a kind's share by only a few points.

exchange:
  when: Environments and tools, with `topk`
  values:
    exchange.selection.density: 0.25
  reason: The noise of a sparser exchange slows the learning of calls.

demonstrations:
  when: Environments and tools, with logged conversations
  values:
    learner.supervised: 8
  reason: A log shows the calls that sampling may never find.

requests:
  when: Tools without rows
  values:
    selfplay.name: requests
    learner.steps: 4
    learner.supervised: 14
    learner.learning_rate: 0.00055
    learner.warmup: 2
  reason: A round reads the tools' schemas once, so its steps can be small. Longer updates overshoot the starter.

unsampled:
  when: Tools without rows, unless you change an option of GRPO or of the reward
  values:
    learner.prompts: 0
  reason: The sampled call is a complete target, to which sampling adds nothing measurable.

solver:
  when: Tools without rows, with sampling
  values:
    learner.prompts: 4
    learner.samples: 4
    learner.temperature: 0.9
    learner.normalization: token
  reason: A group costs several targets. Its dialogue is a target too, so a call that is never sampled is learned.

balance:
  when: Tools without rows, with sampling and targets
  values:
    learner.supervised_weight: 4.0
  reason: Otherwise one group of samples turns a step as much as all of its targets do.

weak_tools:
  when: Tools without rows, with a shared curriculum
  values:
    reward.weight: 0.7
  reason: Most requests go to the tools on which the network fails.

sparse:
  when: Gossip with `learner.one_component`, unless you set an option of the adapter, optimizer or selection
  values:
    exchange.selection.name: topk
    exchange.selection.density: 0.028
  reason: These few signs hold most of a change that lies in one component.

outer_step:
  when: The same, unless you set an option of the rule, the selection or the codec
  values:
    exchange.rule.match_rate: false
    exchange.rule.eta: 1.5
    exchange.rule.decay: 1.0
  reason: The step makes up for the unsent part, which the next round's components would not carry.

held_out:
  when: Tools without rows or test rows
  values:
    tasks.held_out: 48
  reason: The writer has to word these dialogues first.
