"""Order-independent sums in 64-bit fixed point.

Floating-point addition is not associative, so agents that receive the same updates in a different order would end
with different bits. On a grid of 2^-40, addition of int64 is exact and commutes. Agents with the same set of updates
have the same sum, and in error feedback the residual plus the sent part equals the original exactly.
The resolution is 1e-12, and the range of 8e6 is far beyond any adapter.
"""

from __future__ import annotations

import numpy as np

FRACTION_BITS = 40
UNIT = 2.0**-FRACTION_BITS
LIMIT = 2.0**20
"""The clipping magnitude. A sum of 8 such updates still fits in int64; honest values are below 1."""


def to_grid(values: np.ndarray) -> np.ndarray:
    """Clip finite values to ±2^20 and round them to int64 multiples of 2^-40. Exact for float32 of at least 2^-17."""
    # Scaling by a power of two and rounding are exact in float32 too.
    wide: np.ndarray = np.clip(
        values if values.dtype == np.float32 else values.astype(np.float64), -LIMIT, LIMIT
    )
    wide *= 2.0**FRACTION_BITS
    np.rint(wide, out=wide)
    return wide.astype(np.int64)


def from_grid(units: np.ndarray) -> np.ndarray:
    """Convert int64 multiples of 2^-40 to float32, rounding once."""
    return (units.astype(np.float64) * UNIT).astype(np.float32)


class Feedback:
    """Error feedback (Seide et al. 2014; Stich et al. 2018, "Sparsified SGD with Memory"): accumulate unsent changes.

    residual: int64 [P], on the grid. After any number of rounds, sum of sent + residual = sum of changes, exactly.
    """

    def __init__(self, size: int) -> None:
        self.residual = np.zeros(size, dtype=np.int64)

    def offer(self, change: np.ndarray) -> np.ndarray:
        """Return the residual plus a change [P] as float32 [P], without modifying the residual."""
        return from_grid(self.residual + to_grid(change))

    def sent(self, change: np.ndarray, indices: np.ndarray, decoded: np.ndarray) -> np.ndarray:
        """Add `change` [P] to the residual, and subtract the `decoded` values [k] that were sent at `indices`.

        Return the sent values in fixed point, int64 [k].
        """
        units = to_grid(decoded)
        self.residual += to_grid(change)
        self.residual[indices] -= units
        return units
