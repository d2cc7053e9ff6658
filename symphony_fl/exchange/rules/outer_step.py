"""The outer step size of the shared-state rules, derived from the compression.

A round transmits a share c of the pending change. Error feedback delivers the rest later, unless a share d of it decays
each round. In the steady state c / (c + d (1 - c)) arrives. The step is the inverse of that share, times a margin for
the delay. It does not depend on the number of rounds, so a run can be extended.
"""

from __future__ import annotations

MARGIN = 1.25
MAX_STEP = 16.0
TOP_K_EXPONENT = 0.825  # gives the step tuned on SNIPS: 8 for the top 5 % with decay 0.5
_CAPTURED = {1: 0.64, 2: 0.88}  # by bits: the share of a Gaussian vector's energy that a codec transmits


def derive_outer_step(density: float, bits: int, decay: float, *, shared_mask: bool, summed: bool) -> float:
    """Return the step, which is 1 for a lossless exchange. `summed`: results are rounded without error feedback."""
    codec = _CAPTURED.get(bits, 1.0)
    captured = density * codec if shared_mask else min(density**TOP_K_EXPONENT, codec)
    if captured == 1:
        return 1.0
    delivered = captured / (captured + decay * (1 - captured)) * (codec if summed else 1.0)
    return min(round(MARGIN / delivered, 1), MAX_STEP)
