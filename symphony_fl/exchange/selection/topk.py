"""The k largest magnitudes of a long vector in one streaming pass, with memory for the candidates only.

A sample estimates a magnitude just below the k-th largest; one pass collects the values above it (a little more than
k coordinates), and only those are partitioned. A partition of the whole vector would need a copy of the magnitudes
and an index array of twice its size.
"""

from __future__ import annotations

import numpy as np

_CHUNK = 1 << 14
"""The number of values scanned per step, small enough to stay in the CPU cache."""
_SAMPLE = 1 << 14
"""The target sample size. Short vectors are sampled at about one value in 16."""


def largest(values: np.ndarray, count: int) -> np.ndarray:
    """Return the indices of the `count` largest |values|, int64 [count], ascending. Ties go to the lowest index.

    Parameters
    ----------
    values : float32 [P], finite.
    count : 1 .. P.
    """
    if not 1 <= count <= values.size:
        raise ValueError(f"count={count}: must be 1 .. {values.size}")
    if count == values.size:
        return np.arange(values.size, dtype=np.int64)
    candidates = _find_candidates(values, count)
    magnitudes = np.abs(values if candidates is None else values[candidates])
    cut = np.partition(magnitudes, magnitudes.size - count)[magnitudes.size - count]
    above = np.flatnonzero(magnitudes > cut)
    equal = np.flatnonzero(magnitudes == cut)[: count - above.size]
    chosen = np.sort(np.concatenate([above, equal]))
    return chosen if candidates is None else candidates[chosen]


def above_threshold(values: np.ndarray, bound: float) -> np.ndarray:
    """Return the indices where |value| >= bound, int64, ascending."""
    indices: list[np.ndarray] = []
    limit = np.float32(bound)
    for start in range(0, values.size, _CHUNK):
        part = np.flatnonzero(np.abs(values[start : start + _CHUNK]) >= limit)
        if part.size:
            indices.append(part + start)
    return np.concatenate(indices) if indices else np.empty(0, dtype=np.int64)


def _find_candidates(values: np.ndarray, count: int) -> np.ndarray | None:
    """Return a small superset of the indices of the `count` largest magnitudes, by a threshold from a sample.

    Return None if the whole vector must be searched: it is short, `count` is large, or the threshold missed.
    """
    if values.size < 1 << 13 or count > values.size // 8:
        return None
    # A fixed odd stride, not a random draw: the result is exact either way, only the work depends on the sample.
    stride = max(16, values.size // _SAMPLE) | 1
    sample = np.abs(values[::stride])
    share = count / values.size
    # Four standard deviations more than the expected rank, so that the bound is too low with near certainty.
    rank = int(sample.size * share + 4.0 * np.sqrt(sample.size * share) + 4.0)
    if rank >= sample.size:
        return None
    bound = float(np.partition(sample, sample.size - rank)[sample.size - rank])
    indices = above_threshold(values, bound)
    return indices if count <= indices.size <= values.size // 4 else None
