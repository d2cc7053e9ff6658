"""Advantage-weighted regression (AWR): imitate completions, weighted by their exponentiated advantage.

Peng et al., "Advantage-Weighted Regression: Simple and Scalable Off-Policy Reinforcement Learning", arXiv 1910.00177,
eq. 8: maximize log pi(a|s) exp(A / beta) with A = R - V(s). As in the authors' code advantages are normalized and no
weight is above 20.

Departure: a completion is a single action in a one-step episode, so returns need no estimation, and V is the
round's mean reward instead of a network's estimate. A round in which every reward is 0 is skipped.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar

import torch

from symphony_fl.learning.feedback.algorithms.student import Student
from symphony_fl.learning.feedback.contents import Content
from symphony_fl.learning.feedback.conversions import ratings

MOST = 20.0  # upper bound of a weight


def awr_weights(rewards: torch.Tensor, *, temperature: float) -> torch.Tensor:
    """Compute exp(A / temperature), at most `MOST`, where A is the standardized rewards [N]. Equal rewards give 1."""
    centred = rewards - rewards.mean()
    advantages = centred / (centred.square().mean().sqrt() + 1e-5)
    return (advantages / temperature).exp().clamp(max=MOST)


def awr_loss(logprobs: torch.Tensor, weights: torch.Tensor, lengths: torch.Tensor) -> torch.Tensor:
    """Compute the weighted per-token cross-entropy from sequence log-probabilities, weights and lengths [N]."""
    return -(weights * logprobs).sum() / lengths.sum()


@dataclass(frozen=True)
class AWR:
    """Advantage-weighted regression on rewards and annotations."""

    temperature: float
    kinds: ClassVar[tuple[str, ...]] = ("reward", "annotation")

    def learn(self, student: Student, contents: Sequence[Content]) -> None:
        """Train for one round on the rated completions. Do nothing if every reward is 0."""
        rated = ratings(contents)
        if not any(rating.reward for rating in rated):  # equal weights would teach the wrong answers
            return
        rows = student.encoded([(rating.prompt, rating.completion) for rating in rated])
        weights = awr_weights(torch.tensor([rating.reward for rating in rated]), temperature=self.temperature)
        weights = weights.to(rows.prompt_ids.device)
        for batch in student.batches(len(rated)):
            batch_rows = rows[batch]
            student.step(
                awr_loss(student.logprobs(batch_rows), weights[batch], batch_rows.completion_mask.sum(dim=1))
            )
