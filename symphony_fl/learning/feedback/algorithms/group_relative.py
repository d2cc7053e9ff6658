"""GRPO and RLOO with a learned reward model. Both compare the answers to one prompt with each other.

- GRPO: Shao et al., "DeepSeekMath", arXiv 2402.03300, section 4.1: advantages are rewards relative to their group,
  divided by its standard deviation, since a learned reward has no scale; the loss is `rl/grpo_loss.py`'s, a mean over
  tokens.
- RLOO: Ahmadian et al., "Back to Basics: Revisiting REINFORCE-Style Optimization for Learning from Human Feedback in
  LLMs", arXiv 2402.14740: the baseline is the mean reward of the other answers, and a whole completion is one action.
  As in TRL its ratio is clipped.

Shapes: N prompts, G answers each, B = N G rows.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import torch

from symphony_fl.learning.feedback.algorithms.reward_model import RewardModel
from symphony_fl.learning.feedback.algorithms.student import Student
from symphony_fl.learning.rl.grpo_loss import group_advantages, grpo_loss


def rloo_advantages(rewards_NG: torch.Tensor) -> torch.Tensor:
    """Subtract from each reward the mean of the other rewards in its group: [N, G] -> [N, G]."""
    others = (rewards_NG.sum(dim=1, keepdim=True) - rewards_NG) / (rewards_NG.shape[1] - 1)
    return rewards_NG - others


def rloo_loss(
    logprobs: torch.Tensor, old: torch.Tensor, advantages: torch.Tensor, *, low: float, high: float
) -> torch.Tensor:
    """Compute the mean RLOO loss from new and old sequence log-probabilities and advantages [B].

    The probability ratio is clipped to [1 - ``low``, 1 + ``high``], as in PPO.
    """
    ratios = (logprobs - old).exp()
    return -torch.minimum(ratios * advantages, ratios.clamp(1 - low, 1 + high) * advantages).mean()


@dataclass(frozen=True)
class GroupRelative:
    """GRPO, or RLOO with ``leave_one_out``. ``samples`` is the number of answers per prompt."""

    samples: int
    leave_one_out: bool = False

    def learn(self, student: Student, judge: RewardModel, prompts: Sequence[str]) -> None:
        """Train for one round on fresh answers to these prompts, scored by ``judge``."""
        settings = student.gradient.settings
        low = settings.clip_low
        high = settings.clip_high
        for step, batch in enumerate(student.batches(len(prompts))):
            rows, sampled = student.sample([prompts[index] for index in batch], self.samples, step)
            rewards_NG = judge.rewards(rows).view(-1, self.samples)
            student.meter.add("reward", float(rewards_NG.mean()))
            logprobs = rows.logprobs(student.policy.forward(train=True))
            if self.leave_one_out:
                advantages = rloo_advantages(rewards_NG).flatten()
                old = sampled.logprobs.sum(dim=1)
                student.step(rloo_loss(logprobs.sum(dim=1), old, advantages, low=low, high=high))
                continue
            loss = grpo_loss(
                logprobs,
                sampled.logprobs,
                group_advantages(rewards_NG, "group").flatten(),
                rows.completion_mask,
                clip_low=low,
                clip_high=high,
                normalization="token",
                max_tokens=settings.max_new_tokens,
            )
            student.step(loss)
