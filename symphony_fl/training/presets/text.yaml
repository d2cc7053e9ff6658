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
