"""The gate: self-play's share of a step shrinks when the score on real validation rows falls."""

from __future__ import annotations

import math
from collections.abc import Iterable

MIN_SHARE = 1 / 16
MIN_DROP = 0.02  # of the score; a smaller one never counts


def compute_share(scores: Iterable[float], rows: int) -> float:
    """Return the factor, `MIN_SHARE` to 1, on the number of self-play tasks in a batch.

    `scores` are the mean validation scores so far, in [0, 1] on `rows` rows. The factor starts at 1, halves at a score
    more than one standard error (at least `MIN_DROP`) below the best so far, and doubles at a new best.
    """
    share = 1.0
    best = 0.0
    for score in scores:
        if score < best - max(MIN_DROP, math.sqrt(best * (1 - best) / rows)):
            share = max(MIN_SHARE, share / 2)
        elif score > best:
            share = min(1.0, 2 * share)
            best = score
    return share
