"""The step of DP-SGD: Poisson sampling, clipping of each unit's gradient, and Gaussian noise on the sum.

Abadi et al., "Deep Learning with Differential Privacy", arXiv 1607.00133, algorithm 1. Anything derived from the noisy
sum has the same guarantee. The noise is a floating-point number, which is known to leak a little (Mironov, CCS 2012).

Shapes: N units. A gradient is one tensor per parameter.
"""

from __future__ import annotations

import math
import os
from collections.abc import Callable, Iterable, Sequence
from functools import partial

import numpy as np
import torch
from scipy.special import ndtri

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.forward import BudgetedForward, LlamaForward, RecordGradients
from symphony_fl.learning.model.memory_budget import plan_memory
from symphony_fl.learning.privacy.pass_size import fit_records

Gradient = list[torch.Tensor]


class SecretGenerator:
    """Two methods of NumPy's generator, on the operating system's cryptographic source. It has no seed."""

    def random(self, size: int) -> np.ndarray:
        """Draw uniformly from (0, 1)."""
        return ((np.frombuffer(os.urandom(8 * size), np.uint64) >> 12) + 0.5) / 2**52

    def normal(self, loc: float, scale: float, size: tuple[int, ...]) -> np.ndarray:
        """Draw from a normal distribution."""
        return np.reshape(loc + scale * ndtri(self.random(math.prod(size))), size)


def compute_noisy_sum(
    sum_clipped: Callable[[list[int]], Gradient],
    units: int,
    rate: float,
    deviation: float,
    rng: np.random.Generator | SecretGenerator,
) -> Gradient:
    """Take each of `units` indices with probability `rate`, and return their `sum_clipped` with noise."""
    total = sum_clipped(np.flatnonzero(rng.random(units) < rate).tolist())
    for part in total:
        part += torch.from_numpy(rng.normal(0.0, deviation, tuple(part.shape)).astype(np.float32)).to(
            part.device
        )
    return total


def sum_clipped_gradients(
    parameters: Sequence[torch.Tensor], batches: Iterable[Gradient], clip: float
) -> Gradient:
    """Return the sum of per-unit gradients [N, *shape], each scaled down to a norm of at most `clip`.

    Non-finite gradients are dropped, since skipping the step would reveal them.
    """
    total = [torch.zeros_like(parameter) for parameter in parameters]
    for gradients in batches:
        norms_N = torch.stack([part.flatten(1).square().sum(dim=1) for part in gradients]).sum(dim=0).sqrt()
        scale_N = torch.where(norms_N.isfinite(), (clip / norms_N.clamp(min=1e-12)).clamp(max=1.0), 0.0)
        for summed, part in zip(total, gradients, strict=True):
            summed += torch.tensordot(scale_N, part.nan_to_num(0.0, 0.0, 0.0), dims=1)
    return total


def compute_record_gradients(
    policy: Policy,
    parameters: Sequence[torch.nn.Parameter],
    records: int,
    compute_loss: Callable[[BudgetedForward], torch.Tensor],
) -> Gradient:
    """Return the gradients [N, *shape] of at most `count_records` records, from the sum of their losses."""
    forward = policy.forward(train=True)
    assert isinstance(forward, BudgetedForward)
    if records == 1:
        return sum_gradients([compute_loss(forward)], parameters)
    if isinstance(forward, LlamaForward):
        separate = RecordGradients(forward.llama, records)
        return separate.of(compute_loss(separate.forward), parameters)
    from symphony_fl.learning.model.modules.record_gradients import compute_module_gradients  # loads peft

    return compute_module_gradients(policy.model, parameters, records, partial(compute_loss, forward))


def sum_gradients(losses: Iterable[torch.Tensor], parameters: Sequence[torch.Tensor]) -> Gradient:
    """Return the gradient [1, *shape] of one unit's losses, differentiating each at once."""
    total = [parameter.new_zeros(1, *parameter.shape) for parameter in parameters]
    for loss in losses:
        for summed, part in zip(
            total, torch.autograd.grad(loss, parameters, materialize_grads=True), strict=True
        ):
            summed += part
    return total


def count_records(policy: Policy, widths: tuple[int, int], rows: int = 1) -> int:
    """Return how many records, of `rows` rows with these token counts, fit one pass with separate gradients."""
    forward = policy.forward(train=True)
    if not isinstance(forward, BudgetedForward) or forward.trains_head:
        return 1
    trained = [one for one in policy.parameters() if one.requires_grad]
    if not isinstance(forward, LlamaForward):
        from symphony_fl.learning.model.modules.record_gradients import can_separate

        if couples_rows(policy, sum(widths)) or not can_separate(policy.model, trained):
            return 1
    plan = plan_memory(forward.shape, sum(widths))
    return fit_records(plan, sum(one.numel() for one in trained), widths, rows)


def couples_rows(policy: Policy, tokens: int) -> bool:
    """Return whether a row of this length changes the rotary frequencies of its whole batch, as in LongRoPE."""
    if policy.modules_because is None:
        return False
    rope = getattr(policy.model.config.get_text_config(), "rope_parameters", None) or {}
    return bool(
        rope.get("rope_type") == "longrope" and tokens > rope.get("original_max_position_embeddings", 0)
    )
