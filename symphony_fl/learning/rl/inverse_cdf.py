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


def draw_tokens(logprobs: torch.Tensor, uniforms: np.ndarray) -> torch.Tensor:
    """Return the tokens [N] at which the distributions [N, V] reach ``uniforms``, float64 [N] in [0, 1)."""
    cumulative = accumulate_probabilities(logprobs)
    points = (uniforms[:, None] * cumulative[:, -1:].cpu().numpy()).astype(np.int64)
    tokens = torch.searchsorted(cumulative, torch.from_numpy(points).to(logprobs.device), right=True)
    return tokens.squeeze(1).clamp(max=logprobs.shape[1] - 1)  # only NaN leads beyond the vocabulary
