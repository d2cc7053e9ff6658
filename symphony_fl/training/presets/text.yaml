targets:
  when: Answers that can be targets
  values:
    learner.prompts: 2
    learner.supervised: 4
  reason: GRPO cannot reinforce an answer that is never sampled.

short:
  when: Targets of up to 32 tokens
  values:
    learner.supervised: 8
  reason: Short targets are cheap.

decay:
  when: Targets or tools, with a last round
  values:
    learner.schedule: linear
  reason: Scores oscillate while the rate is high, and settle as it decays.

unsampled:
  when: Rows with answers, or only generated queries below 1B parameters, unless you change an option of GRPO or self-play
  values:
    learner.prompts: 0
  reason: Sampling takes much of a step, and adds nothing to the targets.

whitened:
  when: Labels, JSON or databases without sampling, which also adapt only the last third of the layers
  values:
    learner.optimizer: whitened
    learner.beta1: 0.7
  reason: Whitened steps learn more from each row.

signs:
  when: Whitened steps on LoRA's factors, with gossip
  values:
    exchange.selection.name: dense
    exchange.rule.decay: 0.0
  reason: A sparse update would undo the whitening, so agents send one bit for every parameter.

cores:
  when: Whitened steps on over 20 labels, JSON or databases, with gossip and a float32 model, unless you set an option of the adapter, optimizer or selection
  values:
    adapter.kind: cores
    adapter.rank: 64
  reason: Cores average exactly, and their bases keep the noise of a sparse update small.

modules:
  when: Cores, if the model has such layers
  values:
    adapter.targets: [v_proj, o_proj, gate_proj, up_proj, down_proj]
  reason: The bytes of queries and keys gain more in the other layers.

momentum:
  when: Whitened steps on cores
  values:
    learner.beta1: 0.2
  reason: Cores learn less with more momentum.

sparse:
  when: Whitened steps on cores, with gossip
  values:
    exchange.selection.name: topk
    exchange.selection.density: 0.033
  reason: This share of the signs learns about as much as all signs of LoRA's factors.

outer_step:
  when: The same, unless you set an option of the rule, the selection or the codec
  values:
    exchange.rule.match_rate: false
    exchange.rule.eta: 3.3
    exchange.rule.decay: 0.2
  reason: The mean of the agents' steps is less noisy than each, so it can be longer.
