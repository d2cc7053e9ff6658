"""Means over seeds, with 95 % intervals by Student's t, and paired differences."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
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
    """Format an estimate as mean ± half width with the format spec `form`; for a single seed, as the mean alone.

    Return `nothing` for None.
    """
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


def paired_by_row(
    values: Mapping[int, Sequence[float]], others: Mapping[int, Sequence[float]]
) -> Estimate | None:
    """Estimate the mean difference of per-row scores, with an interval over both the common seeds and the rows.

    Seeds and rows are crossed random effects. The variance of the mean is the sum of their mean squares less the
    residual one, and at least each of them; the degrees of freedom follow Satterthwaite (1946). With one seed, the
    interval covers only the rows.
    """
    seeds = sorted(values.keys() & others.keys())
    if not seeds:
        return None
    import numpy as np
    from scipy.special import stdtrit

    differences_SR = np.array([values[seed] for seed in seeds]) - np.array([others[seed] for seed in seeds])
    count, rows = differences_SR.shape
    by_seed = differences_SR.mean(1)
    by_row = differences_SR.mean(0)
    terms = [(by_row.var(ddof=1) / rows, rows - 1)]  # shares of the variance, with their degrees of freedom
    if count > 1:
        freedom = (count - 1) * (rows - 1)
        residuals_SR = differences_SR - by_seed[:, None] - by_row + by_seed.mean()
        terms.append((by_seed.var(ddof=1) / count, count - 1))
        terms.append(
            (
                -min(np.square(residuals_SR).sum() / freedom / (count * rows), terms[0][0], terms[1][0]),
                freedom,
            )
        )
    variance = sum(share for share, _ in terms)
    degrees = variance**2 / sum(share**2 / freedom for share, freedom in terms) if variance else 1
    half = float(stdtrit(degrees, (1 + CONFIDENCE) / 2)) * math.sqrt(variance)
    return Estimate(float(by_seed.mean()), half, count)


def spread(values: Iterable[float]) -> float | None:
    """Return the sample standard deviation; None for fewer than two values."""
    samples = list(values)
    return stdev(samples) if len(samples) > 1 else None
