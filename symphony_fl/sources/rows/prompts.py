"""New prompts for a reward function or a reward model, written from a few seed prompts.

The user's reward judges the answers, so a proposal needs no label. The base model writes the prompts: the adapter is
trained to please the reward, and its prompts would drift towards those that are easy to please it on.
"""

from __future__ import annotations

from dataclasses import dataclass

import numpy as np

from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.batches import Scored
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.selfplay.row_selfplay import draw_examples, write_inputs
from symphony_fl.learning.selfplay.scoring import record_proposals
from symphony_fl.learning.skills import Task
from symphony_fl.learning.tasks.task_sampler import Sampler

GROUP = 4  # proposals per list of examples
SURPLUS = 2  # proposals per wanted task, since many repeat a seed
_STREAM = 0x50524D54  # separates this random stream from others of the same seed


@dataclass(frozen=True)
class PromptProposer:
    """Writes up to `wanted` prompts per round, each after `examples` rows of `sampler`."""

    sampler: Sampler
    wanted: int
    examples: int
    seed: int

    def propose(self, gradient: PolicyGradient, round: int, meter: Meter) -> tuple[list[Task], list[Scored]]:
        """Have the base model write prompts like sampled rows; return up to `wanted` distinct ones and no rollouts."""
        rng = np.random.default_rng([self.seed, _STREAM, round])
        seeds = self.sampler.sample(-(-SURPLUS * self.wanted // GROUP), round, 0)
        shots = [draw_examples(seed, self.examples, rng) for seed in seeds]
        with gradient.policy.without_adapter():
            rollout, _, written = write_inputs(gradient, shots, GROUP, int(rng.integers(2**31)), meter)
        record_proposals(meter, seeds, written)
        for text, task in zip(rollout.texts, written, strict=True):
            meter.record_verdict(text, "", "" if task else "invalid")
        return list(dict.fromkeys(filter(None, written)))[: self.wanted], []
