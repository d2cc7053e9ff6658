"""Inverse CDF sampling in fixed point.

A float32 sum over a large vocabulary loses the rare tokens, and Apple's MPS has no float64. Integer sums are exact on
every device.
"""

from __future__ import annotations

import numpy as np
import torch

SCALE = 2.0**52


def accumulate_probabilities(logprobs: torch.Tensor) -> torch.Tensor:
    """Return the cumulative distributions of log-probabilities [N, V], int64 in units of 1 / `SCALE`."""
    return logprobs.exp().mul_(SCALE).long().cumsum_(dim=1)


def to_fixed_point(uniforms: np.ndarray) -> torch.Tensor:
    """Convert float64 numbers in [0, 1) to int64 in units of 2^-53."""
    return torch.from_numpy((uniforms * 2.0**53).astype(np.int64))


def draw_tokens(logprobs: torch.Tensor, uniforms: np.ndarray | torch.Tensor) -> torch.Tensor:
    """Return the tokens [N] at which the distributions [N, V] reach ``uniforms`` [N].

    ``uniforms`` is a float64 array in [0, 1), or its `to_fixed_point` on the device, which avoids all transfers.
    """
    if isinstance(uniforms, np.ndarray):
        uniforms = to_fixed_point(uniforms).to(logprobs.device)
    cumulative = accumulate_probabilities(logprobs)
    points = _multiply_fixed_point(uniforms.unsqueeze(1), cumulative[:, -1:])
    tokens = torch.searchsorted(cumulative, points, right=True)
    return tokens.squeeze(1).clamp(max=logprobs.shape[1] - 1)  # only NaN leads beyond the vocabulary


def _multiply_fixed_point(fraction: torch.Tensor, total: torch.Tensor) -> torch.Tensor:
    """Return ``fraction`` * ``total`` / 2^53, less than 3 too low. Splitting both keeps the products within int64."""
    high = fraction >> 27
    low = fraction & (2**27 - 1)
    total_high = total >> 26
    total_low = total & (2**26 - 1)
    return high * total_high + (high * total_low >> 26) + (low * total_high >> 27)
