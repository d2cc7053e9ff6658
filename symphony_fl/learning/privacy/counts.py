"""Differentially private counts, for planning a run.

The noise is two-sided geometric, the Laplace mechanism for integers (Ghosh et al., STOC 2009). A histogram over unknown
keys releases only those above a threshold (Korolova et al., "Releasing Search Queries and Clicks Privately", WWW 2009).
"""

from __future__ import annotations

import math
import secrets
from collections import Counter
from collections.abc import Iterable

from symphony_fl.learning.privacy.accounting import Cost


def draw_noise(epsilon: float) -> int:
    """Draw an integer k with a probability proportional to exp(-epsilon |k|), from the operating system's source."""
    rng = secrets.SystemRandom()
    return int(rng.expovariate(epsilon)) - int(rng.expovariate(epsilon))


def release_count(count: int, epsilon: float) -> int:
    """Return a number of units with noise."""
    return count + draw_noise(epsilon)


def compute_threshold(cost: Cost) -> int:
    """Return the noisy count that a single unit's key reaches with a probability below `cost.delta`."""
    return 1 + math.ceil(math.log(1 / cost.delta) / cost.epsilon)


def release_frequent[Key](keys: Iterable[Key], cost: Cost) -> Counter[Key]:
    """Return the noisy counts of the frequent keys, given at most one per unit, in an order that hides the rows'."""
    counts = Counter(keys)
    threshold = compute_threshold(cost)
    noisy = {key: release_count(counts[key], cost.epsilon) for key in sorted(counts, key=repr)}
    return Counter({key: count for key, count in noisy.items() if count >= threshold})
