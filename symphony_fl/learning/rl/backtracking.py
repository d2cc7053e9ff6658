"""A check of a round's change before it is sent: a backtracking line search on a few rows that it trained on.

Training makes its targets and its best samples likelier. If they became far less likely, the steps were too long.
"""

from __future__ import annotations

from collections.abc import Callable

import numpy as np
import torch

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.rl.batches import Scored, TextRows

CHECKED_ROWS = 2
LOSS_FACTOR = 1.25
LOSS_MARGIN = 1.0  # per token
MAX_HALVINGS = 6


def backtrack(policy: Policy, start: np.ndarray, measure: Callable[[], float]) -> float:
    """Halve the adapter's change from `start` until the loss `measure` has not blown up. Return the kept share."""
    loss = measure()
    if loss <= LOSS_MARGIN:
        return 1.0
    with policy.holding(start):
        limit = LOSS_FACTOR * measure() + LOSS_MARGIN
    if loss <= limit:
        return 1.0
    change = policy.get() - start
    for halvings in range(1, MAX_HALVINGS + 1):
        share = 0.5**halvings
        policy.set(start + np.float32(share) * change)
        if measure() <= limit:
            return share
    policy.set(start)
    return 0.0


@torch.no_grad()
def measure_best_samples(policy: Policy, scored: Scored) -> float:
    """Return the cross-entropy per sampled token of the rows with the highest advantages."""
    best = scored.rollout.select(
        scored.advantages.argsort(descending=True, stable=True)[:CHECKED_ROWS].tolist()
    )
    rows = TextRows(best.prompt_ids, best.prompt_mask, best.completion_ids, best.completion_mask)
    logprobs = rows.logprobs(policy.forward(train=False))
    return -float((logprobs * best.sampled_mask).sum() / best.sampled_mask.sum().clamp(min=1))
