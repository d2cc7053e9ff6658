"""Means over seeds, with 95 % intervals by Student's t, and paired differences."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from statistics import mean, stdev

CONFIDENCE = 0.95
INTERVAL = "95 % confidence interval"  # as tables and plots name it


@dataclass(frozen=True)
class Estimate:
    """A mean over n seeds and the half width of its 95 % confidence interval; None with a single seed."""

    mean: float
    half: float | None
    n: int


def worded(found: Estimate | None, form: str, nothing: str = "-") -> str:
    """Format an estimate as mean ± half width, or as the mean alone for a single seed."""
    if found is None:
        return nothing
    half = "" if found.half is None else f" ± {found.half:{form.replace('+', '')}}"
    return f"{found.mean:{form}}{half}"


def estimate(values: Iterable[float]) -> Estimate | None:
    """Return mean +- t(0.975, n - 1) s / sqrt(n), with s the sample standard deviation; None without values."""
    samples = list(values)
    if not samples:
        return None
    if len(samples) == 1:
        return Estimate(samples[0], None, 1)
    from scipy.special import stdtrit  # slow to load, and a single run has no use for it

    factor = float(stdtrit(len(samples) - 1, (1 + CONFIDENCE) / 2))
    return Estimate(mean(samples), factor * stdev(samples) / math.sqrt(len(samples)), len(samples))


def paired(values: Mapping[int, float], others: Mapping[int, float]) -> Estimate | None:
    """Estimate the mean of value - other over the common seeds; None if there are none.

    Runs with the same seed start from the same model and see the same held-out tasks.
    """
    return estimate(values[seed] - others[seed] for seed in sorted(values.keys() & others.keys()))


def spread(values: Iterable[float]) -> float | None:
    """Return the sample standard deviation; None for fewer than two values."""
    samples = list(values)
    return stdev(samples) if len(samples) > 1 else None
