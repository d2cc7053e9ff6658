"""What keeps an agent's skills while it learns from feedback: its own earlier answers, and how sure it was of them.

"To avoid parameter drift, agents apply regularization using prior distributions or experience replay" (section 5.1).
This is both. The run's skills ask questions, and the reference policy answers. Every step adds

    weight * KL(reference || policy)

over the whole vocabulary, at every token of some of these answers. At the reference it has no gradient, unlike the
cross-entropy of the answers (Li and Hoiem, "Learning without Forgetting", ECCV 2016), whose samples pull in random
directions: on the embedded model DPO then lost 7 points of skill in 64 steps, and with this term none.

Shapes: B rows, T completion tokens, V vocabulary, P entries of the flat adapter.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import torch

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.batches import TextRows
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.shared_prompts import capture_logits, score_tokens


def kl_divergence(reference: torch.Tensor, logits: torch.Tensor, mask: torch.Tensor) -> torch.Tensor:
    """KL(reference || policy), the mean over tokens, from logits [B, T, V] of both and a mask [B, T]."""
    return (_compute_token_kl(reference, logits) * mask).sum() / mask.sum()


def _compute_token_kl(reference: torch.Tensor, logits: torch.Tensor) -> torch.Tensor:
    known, now = reference.log_softmax(dim=-1), logits.log_softmax(dim=-1)
    return (known.exp() * (known - now)).sum(dim=-1)


class Rehearsal:
    """Answers of the reference policy to these prompts, a part of them for each step.

    Parameters
    ----------
    gradient : samples them, with ``reference``, float32 [P].
    rows : of each step; after the last prompt comes the first again.
    weight : of the divergence.
    """

    def __init__(
        self,
        gradient: PolicyGradient,
        reference: np.ndarray,
        prompts: Sequence[Prompt],
        rows: int,
        weight: float,
        seed: int,
    ) -> None:
        with gradient.policy.holding(reference):
            found = gradient.sample(prompts, 1, seed)
        self._answers = TextRows(
            found.prompt_ids, found.prompt_mask, found.completion_ids, found.completion_mask
        )
        self._rows = rows
        self._weight = weight
        self._next = 0

    def loss(self, policy: Policy, reference: np.ndarray, meter: Meter) -> torch.Tensor:
        """The term of the next step, with gradient."""
        places = torch.arange(self._next, self._next + self._rows) % len(self._answers)
        self._next += self._rows
        part = self._answers[places]
        with torch.no_grad(), policy.holding(reference):
            get_reference = capture_logits(policy.forward(train=False), part.tokens)
        per_token = score_tokens(
            policy.forward(train=True),
            part.tokens,
            lambda logits, indices: _compute_token_kl(get_reference(indices), logits),
        )
        divergence = (per_token * part.completion_mask).sum() / part.completion_mask.sum()
        meter.add("kl", float(divergence.detach()))
        return self._weight * divergence
