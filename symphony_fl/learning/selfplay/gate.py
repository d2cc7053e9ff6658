"""The gate: self-play's share of a step shrinks when the score on real validation rows falls."""

from __future__ import annotations

import math
from collections.abc import Iterable

MIN_SHARE = 1 / 16
MIN_DROP = 0.02  # of the score; a smaller one never counts


def compute_share(scores: Iterable[float], rows: int) -> float:
    """Return the factor on self-play's places after validations with these mean scores in [0, 1] on `rows` rows.

    The factor halves at a score that is more than one standard error below the best so far, and doubles at a new best.
    """
    share, best = 1.0, 0.0
    for score in scores:
        if score < best - max(MIN_DROP, math.sqrt(best * (1 - best) / rows)):
            share = max(MIN_SHARE, share / 2)
        elif score > best:
            share, best = min(1.0, 2 * share), score
    return share
