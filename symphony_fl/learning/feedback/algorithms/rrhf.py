"""RRHF: a ranking loss on length-normalized log-probabilities, without a reference policy.

Yuan et al., "RRHF: Rank Responses to Align Language Models with Human Feedback without tears", arXiv 2304.05302,
eq. 1 to 4: p_i = sum_t log pi(y_i,t) / |y_i|; the loss is the sum over r_i < r_j of max(0, p_i - p_j), less the
log-likelihood of the best completion.

Departures, as in the authors' code: the length can have an exponent, and also normalizes the log-likelihood.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar

import torch

from symphony_fl.learning.feedback.algorithms.student import Student
from symphony_fl.learning.feedback.contents import Content
from symphony_fl.learning.feedback.conversions import rankings


def rrhf_loss(
    logprobs: torch.Tensor, lengths: torch.Tensor, *, power: float = 1.0, weight: float = 1.0
) -> torch.Tensor:
    """Compute one prompt's loss from the log-probabilities and lengths [K] of its completions, best first.

    Parameters
    ----------
    power : exponent of the length normalization; 0 disables it.
    weight : coefficient of the best completion's log-likelihood.
    """
    scores = logprobs / lengths.to(logprobs) ** power
    margins = scores.unsqueeze(0) - scores.unsqueeze(1)  # [i, j]: p_j - p_i
    return margins.triu(diagonal=1).clamp(min=0).sum() - weight * scores[0]


@dataclass(frozen=True)
class RRHF:
    """RRHF on rankings and preferences."""

    power: float = 1.0
    weight: float = 1.0
    kinds: ClassVar[tuple[str, ...]] = ("preference", "ranking")

    def learn(self, student: Student, contents: Sequence[Content]) -> None:
        """Train for one round on the rankings in these records."""
        ranked = rankings(contents)
        rows = student.encoded([(ranking.prompt, text) for ranking in ranked for text in ranking.completions])
        sizes = torch.tensor([len(ranking.completions) for ranking in ranked])
        offsets = sizes.cumsum(0) - sizes
        for batch in student.batches(len(ranked)):
            batch_rows = rows[
                torch.cat([torch.arange(int(offsets[i]), int(offsets[i] + sizes[i])) for i in batch])
            ]
            groups = sizes[batch].tolist()
            logprobs = torch.split(student.logprobs(batch_rows), groups)
            lengths = torch.split(batch_rows.completion_mask.sum(dim=1), groups)
            losses = [
                rrhf_loss(group_logprobs, group_lengths, power=self.power, weight=self.weight)
                for group_logprobs, group_lengths in zip(logprobs, lengths, strict=True)
            ]
            student.step(torch.stack(losses).mean())
