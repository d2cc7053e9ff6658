"""A KL penalty on replayed answers, which prevents forgetting while an agent trains on feedback.

"To avoid parameter drift, agents apply regularization using prior distributions or experience replay"
(section 5.1). This does both. The reference policy answers tasks from the run's skills, and every step adds

    weight * KL(reference || policy)

over the whole vocabulary, at every token of some of these answers. The term has zero gradient at the
reference, unlike the cross-entropy of the answers (Li and Hoiem, "Learning without Forgetting", ECCV 2016),
whose samples pull in random directions. On the bundled toy model, DPO lost 7 points of accuracy in 64 steps
with the cross-entropy, and none with this term.

Shapes: B rows, T completion tokens, V vocabulary, P parameters of the flat adapter.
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
from symphony_fl.learning.rl.token_scores import compute_token_kl


class Rehearsal:
    """A replay buffer of the reference policy's answers to ``prompts``.

    Parameters
    ----------
    gradient : samples the answers with the adapter ``reference``, float32 [P].
    rows : answers per step, taken cyclically.
    weight : coefficient of the KL term.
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
            rollout = gradient.sample(prompts, 1, seed)
        self._answers = TextRows(
            rollout.prompt_ids, rollout.prompt_mask, rollout.completion_ids, rollout.completion_mask
        )
        self._rows = rows
        self._weight = weight
        self._next = 0

    def loss(self, policy: Policy, reference: np.ndarray, meter: Meter) -> torch.Tensor:
        """Compute the weighted KL term on the next slice of answers, with gradient, and record the unweighted `kl`."""
        positions = torch.arange(self._next, self._next + self._rows) % len(self._answers)
        self._next += self._rows
        batch = self._answers[positions]
        with torch.no_grad(), policy.holding(reference):
            get_reference = capture_logits(policy.forward(train=False), batch.tokens)
        per_token = score_tokens(
            policy.forward(train=True),
            batch.tokens,
            lambda logits, indices: compute_token_kl(get_reference(indices), logits),
        )
        divergence = (per_token * batch.completion_mask).sum() / batch.completion_mask.sum()
        meter.add("kl", float(divergence.detach()))
        return self._weight * divergence
