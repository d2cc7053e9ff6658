"""The outer step size of the shared-state rules, derived from the compression.

A round transmits a share c of the pending change. Error feedback delivers the rest later, unless a share d of it decays
each round. In the steady state c / (c + d (1 - c)) arrives. The step is the inverse of that share, times a margin for
the delay. It does not depend on the number of rounds, so a run can be extended.

`derive_matched_step` has no margin, and takes the share of top-k from a Gaussian change. A round then moves as far as
FedAvg's, so both train at the same learning rate. `derive_outer_step` was fitted at a third of FedAvg's rate.
"""

from __future__ import annotations

from statistics import NormalDist

MARGIN = 1.25
MAX_STEP = 16.0
MAX_MATCHED_STEP = 10.0  # at lower densities, the noise of a larger step costs more than its length gains
TOP_K_EXPONENT = 0.825  # gives the step tuned on SNIPS: 8 for the top 5 % with decay 0.5
_CAPTURED = {1: 0.64, 2: 0.88}  # by bits: the share of a Gaussian vector's energy that a codec transmits


def derive_outer_step(density: float, bits: int, decay: float, *, shared_mask: bool, summed: bool) -> float:
    """Return the outer step size that makes up for compression: 1 if lossless, else at most `MAX_STEP`.

    It is `MARGIN` over the estimated share of a change that is eventually delivered, rounded to one decimal.

    Parameters
    ----------
    density, bits : the fraction of parameters sent per round, and the codec's bits per value.
    decay : the share of the error-feedback residual that is dropped each round.
    shared_mask : whether all agents send the same coordinates, rather than their largest.
    summed : whether sums of updates are quantized again, without error feedback.
    """
    codec = _CAPTURED.get(bits, 1.0)
    captured = density * codec if shared_mask else min(density**TOP_K_EXPONENT, codec)
    if captured == 1:
        return 1.0
    return min(round(MARGIN / _compute_delivered(captured, decay, codec if summed else 1.0), 1), MAX_STEP)


def derive_matched_step(density: float, bits: int, decay: float, *, shared_mask: bool, summed: bool) -> float:
    """Return the outer step size at which a compressed round moves as far as an uncompressed one.

    It assumes Gaussian changes, and is at most `MAX_MATCHED_STEP`. The arguments are those of `derive_outer_step`.
    """
    codec = _CAPTURED.get(bits, 1.0)
    captured = density * codec
    if not shared_mask and density < 1:
        threshold = NormalDist().inv_cdf(1 - density / 2)
        magnitude = 2 * NormalDist().pdf(threshold)  # the selected values' sum of magnitudes, per parameter
        captured = magnitude**2 / density if bits == 1 else codec * (density + threshold * magnitude)
    return min(round(1 / _compute_delivered(captured, decay, codec if summed else 1.0), 1), MAX_MATCHED_STEP)


def _compute_delivered(captured: float, decay: float, rounded: float) -> float:
    """Return the steady-state share of a change that arrives under error feedback.

    Each round sends the share `captured` and drops `decay` of the rest. `rounded` is the share that survives the
    quantization of sums.
    """
    return captured / (captured + decay * (1 - captured)) * rounded
