"""The error of averaging LoRA's factors separately: mean(B_i A_i) is not mean(B_i) mean(A_i).

With dB_i = B_i - mean(B) and dA_i alike, the difference is exactly (1/n) sum_i dB_i dA_i, of rank at most n r. Its
norm follows from Gram matrices of n r rows, without materializing a matrix of the weight's size. See Sun et al.,
"Improving LoRA in Privacy-preserving Federated Learning", ICLR 2024.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from symphony_fl.exchange.flat import Layout

_A = ".lora_A."
_B = ".lora_B."


def lora_merge_error(layout: Layout, adapters: Sequence[np.ndarray]) -> float | None:
    """Return the relative error || mean(B_i A_i) - mean(B_i) mean(A_i) || / || mean(B_i A_i) ||.

    The Frobenius norms are taken over all layers together.

    Parameters
    ----------
    layout : the adapters' layout; A [r, in] and B [out, r] are found by peft's names.
    adapters : float32 [P] each, at least one.

    Returns
    -------
    None where the layout has no pair of factors (a frozen A, an r x r core): averages are exact then. 0.0 where all
    products are zero, as at the start of a run.
    """
    pairs = [(name, name.replace(_A, _B)) for name in layout.names if _A in name]
    if not pairs:
        return None
    factors = list(map(layout.split, adapters))
    squared_error = squared_norm = 0.0
    for pair in pairs:
        a, b = (np.stack([one[name] for one in factors]).astype(np.float64) for name in pair)
        squared_error += _square_of_mean_product(b - b.mean(axis=0), a - a.mean(axis=0))
        squared_norm += _square_of_mean_product(b, a)
    return float(np.sqrt(squared_error / squared_norm)) if squared_norm > 0 else 0.0


def _square_of_mean_product(b: np.ndarray, a: np.ndarray) -> float:
    """Return || (1/n) sum_i B_i A_i ||_F^2 for B [n, out, r] and A [n, r, in], as tr((B^T B)(A A^T)) / n^2."""
    count = a.shape[0]
    wide_b = b.transpose(1, 0, 2).reshape(b.shape[1], -1)  # [out, n r]
    tall_a = a.reshape(-1, a.shape[2])  # [n r, in]
    return float(np.sum((wide_b.T @ wide_b) * (tall_a @ tall_a.T)) / count**2)
