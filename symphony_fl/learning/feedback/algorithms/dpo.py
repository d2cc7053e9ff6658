"""Direct preference optimization (DPO): favour the chosen completion, relative to a reference policy.

Rafailov et al., "Direct Preference Optimization: Your Language Model is Secretly a Reward Model", arXiv 2305.18290,
eq. 7: -log sigmoid(h) with h = beta [log pi(y_w|x)/pi_ref(y_w|x) - log pi(y_l|x)/pi_ref(y_l|x)].

Two variants handle labels of which a fraction is flipped, by mistake or for privacy (`privacy.py`):

- conservative: (1 - flipped) L(h) + flipped L(-h), label smoothing; Mitchell, "A note on DPO with noisy preferences"
- robust: ((1 - flipped) L(h) - flipped L(-h)) / (1 - 2 flipped), whose mean over the flips is the loss on the true
  labels; Chowdhury et al., "Provably Robust DPO", arXiv 2403.00409
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import ClassVar

import numpy as np
import torch
from torch.nn.functional import logsigmoid

from symphony_fl.learning.feedback.algorithms.student import Student
from symphony_fl.learning.feedback.contents import Content, Preference
from symphony_fl.learning.feedback.conversions import comparisons


def dpo_loss(
    chosen: torch.Tensor,
    rejected: torch.Tensor,
    ref_chosen: torch.Tensor,
    ref_rejected: torch.Tensor,
    *,
    beta: float,
    flipped: float = 0.0,
    robust: bool = False,
) -> torch.Tensor:
    """Compute the mean DPO loss from sequence log-probabilities [N].

    ``flipped``, below 1/2, is the assumed fraction of wrong labels. ``robust`` selects robust DPO's unbiased loss
    instead of label smoothing.
    """
    margins = beta * ((chosen - ref_chosen) - (rejected - ref_rejected))
    label_loss = -(1 - flipped) * logsigmoid(margins)
    flipped_loss = -flipped * logsigmoid(-margins)
    losses = (label_loss - flipped_loss) / (1 - 2 * flipped) if robust else label_loss + flipped_loss
    return losses.mean()


@dataclass(frozen=True)
class DPO:
    """DPO on preference pairs. ``flipped`` is the assumed fraction of wrong labels."""

    beta: float
    flipped: float = 0.0
    robust: bool = False
    kinds: ClassVar[tuple[str, ...]] = ("preference", "ranking")

    def learn(self, student: Student, contents: Sequence[Content]) -> None:
        """Train for one round on the preference pairs in these records."""
        self.prefer(
            student, [pair for content in contents for pair in comparisons(content)], student.reference
        )

    def prefer(self, student: Student, pairs: Sequence[Preference], reference: np.ndarray) -> None:
        """Train for one round on preference pairs, relative to the adapter ``reference``, float32 [P]."""
        count = len(pairs)
        rows = student.encoded(
            [(p.prompt, p.chosen) for p in pairs] + [(p.prompt, p.rejected) for p in pairs]
        )
        ref_logprobs = student.logprobs_by(reference, rows).view(2, -1)
        for batch in student.batches(count):
            logprobs = student.logprobs(rows[torch.cat([batch, batch + count])]).view(2, -1)
            ref = ref_logprobs[:, batch]
            student.step(
                dpo_loss(
                    logprobs[0],
                    logprobs[1],
                    ref[0],
                    ref[1],
                    beta=self.beta,
                    flipped=self.flipped,
                    robust=self.robust,
                )
            )
