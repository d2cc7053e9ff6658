"""A step of GRPO (eq. 7) on rollouts that others sampled, perhaps with older weights (section 6.2).

The loss is that of `grpo.py` over all of the step's rollouts. If older weights sampled them, the importance
ratio of eq. 7 between the trained policy and the recorded log-probabilities corrects for that, within the
settings' limits (`grpo_loss.py`).
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass

import numpy as np

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.report import LearnReport, Meter
from symphony_fl.learning.rl.batches import Scored
from symphony_fl.learning.rl.grpo_loss import group_advantages
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.rewards import score_groups
from symphony_fl.learning.rl.sampling import Rollout
from symphony_fl.learning.skills import Task


@dataclass(frozen=True)
class Sampled:
    """Completions of some of a step's tasks, grouped by task, and the digest of the adapter that sampled them."""

    tasks: Sequence[Task]
    rollout: Rollout
    policy: bytes


class RolloutLearner:
    """A learner that trains the adapter of ``policy`` in place on given rollouts. `state` returns its
    optimizer's state.
    """

    def __init__(self, policy: Policy, settings: GRPOSettings) -> None:
        self.settings = settings
        self.gradient = PolicyGradient(policy, settings)

    def sample(self, tasks: Sequence[Task], seed: int) -> Sampled:
        """Sample completions with the current adapter."""
        policy = self.gradient.digest()
        rollout = self.gradient.answers(tasks, self.settings.samples, seed)
        return Sampled(tasks, rollout, policy)

    def learn(
        self, parts: Sequence[Sampled], known: Collection[bytes], seed: int, meter: Meter
    ) -> LearnReport:
        """Score the rollouts in `parts`, take one GRPO step on them as a single batch, and return `meter`'s report.

        Without parts, or with non-finite values, the step is skipped.

        Raises
        ------
        PolicyMismatch
            The sampling adapter's digest is neither the current one nor in ``known``.
        """
        with meter.skipping():
            self._learn(parts, known, seed, meter)
        return meter.report(steps=1)

    def _learn(self, parts: Sequence[Sampled], known: Collection[bytes], seed: int, meter: Meter) -> None:
        """Score the rollouts and update the adapter as `learn` does, but raise the errors that it counts as skips."""
        scored = []
        rows = sum(len(part.rollout.completion_mask) for part in parts)
        all_tokens = max(1, sum(int(part.rollout.completion_mask.sum()) for part in parts))
        by_tokens = self.settings.normalization == "token"  # a part's loss is then a mean over its tokens
        for part in parts:
            with meter.clock("score"):
                rewards_NG, _ = score_groups(
                    part.tasks, part.rollout.texts, part.rollout.list_completion_ids()
                )
                advantages_NG = group_advantages(rewards_NG, self.settings.scale_rewards)
            tokens = int(part.rollout.completion_mask.sum())
            meter.sampled([task.skill for task in part.tasks], rewards_NG, advantages_NG, tokens)
            share = tokens / all_tokens if by_tokens else len(part.rollout.completion_mask) / rows
            scored.append(
                Scored(part.rollout, part.policy, advantages_NG.reshape(-1), self.settings.samples, share)
            )
        if scored:
            self.gradient.update(scored, seed, meter, known)

    def state(self) -> dict[str, np.ndarray]:
        """Return the optimizer's state; see `PolicyGradient.state`."""
        return self.gradient.state()

    def load_state(self, state: dict[str, np.ndarray]) -> None:
        """Load the result of `state`. Raises ValueError if it does not fit the adapter."""
        self.gradient.load_state(state)
