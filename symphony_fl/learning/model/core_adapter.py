"""Adapters whose only trained part is a core between frozen bases: `cores` and `lora_sb`.

W becomes W + (alpha / r) U R V with U [out, r], V [w, in], and R [r, w] trained from zero. U and V are the same on
every agent, so averaging R averages the product exactly, and an update has r w parameters per layer of any size.

`cores` takes its bases from `calibration.py`. Those of `lora_sb` span W's dominant singular subspaces, with w = r:
Balazy et al., "LoRA-XS: Low-Rank Adaptation with Extremely Small Number of Parameters", arXiv 2405.17604.
Departures: the singular values are left out of the bases, so that one learning rate means the same in every
layer; R starts at exactly zero; and the bases come from a few steps of orthogonal iteration from a seeded start
instead of a complete decomposition: unlike single singular vectors, whose order and sign are decided by rounding
when singular values lie close, they vary little when another machine rounds differently.
"""

from __future__ import annotations

from typing import Any

import numpy as np
import torch
from torch.nn.functional import linear

from symphony_fl.learning.model.model_check import ModelError

_ITERATIONS = 8
_STREAM = 0x53  # separates the bases' random stream from others drawn from the same seed


class CoredB(torch.nn.Module):
    """A replacement for LoRA's B: x -> U R x, with U the frozen buffer ``basis`` and R the parameter ``core``."""

    def __init__(self, out_features: int, rank: int, device: torch.device, width: int = 0) -> None:
        super().__init__()
        self.core = torch.nn.Parameter(torch.zeros(rank, width or rank, dtype=torch.float32, device=device))
        self.basis = torch.nn.Buffer(torch.zeros(out_features, rank, dtype=torch.float32, device=device))
        self.bias = None

    @property
    def weight(self) -> torch.Tensor:
        """The equivalent LoRA B [out, w], for merging and for saving as an ordinary LoRA adapter."""
        return self.basis @ self.core

    def forward(self, x: torch.Tensor) -> torch.Tensor:
        """Map LoRA A's output [..., w] through the core and then the basis, to [..., out_features]."""
        return linear(linear(x, self.core), self.basis)

    def draw_bases(self, weight: torch.Tensor, a: torch.nn.Linear, seed: int) -> None:
        """Compute the bases of a weight [out, in], and store U in this module and V in ``a``."""
        u, v = singular_bases(weight, self.core.shape[0], seed)
        with torch.no_grad():
            self.basis.copy_(u.float())
            a.weight.copy_(v.float())

    def _save_to_state_dict(self, destination: dict[str, Any], prefix: str, keep_vars: bool) -> None:
        """Save only the product U R, as ``weight``, so that the checkpoint is an ordinary LoRA B."""
        weight = self.weight
        destination[prefix + "weight"] = weight if keep_vars else weight.detach()


class CoredExperts(CoredB):
    """`CoredB` for E experts that share one weight tensor [E, out, in], with a core [r, r] and bases for each."""

    def __init__(self, out_features: int, rank: int, device: torch.device, experts: int) -> None:
        super().__init__(out_features, rank, device)
        self.core = torch.nn.Parameter(torch.zeros(experts, rank, rank, dtype=torch.float32, device=device))
        self.basis = torch.nn.Buffer(
            torch.zeros(experts, out_features, rank, dtype=torch.float32, device=device)
        )

    @property
    def weight(self) -> torch.Tensor:
        """The equivalent B in peft's layout for experts, [out, r E], with the experts' columns interleaved."""
        return (self.basis @ self.core).permute(1, 2, 0).flatten(1)

    def draw_bases(self, weight: torch.Tensor, a: torch.nn.Linear, seed: int) -> None:
        """Compute each expert's bases from [E, out, in], and store U here and the stacked V in ``a`` [r E, in]."""
        pairs = [singular_bases(one, self.core.shape[1], seed) for one in weight]
        with torch.no_grad():
            self.basis.copy_(torch.stack([u.float() for u, _ in pairs]))
            a.weight.copy_(torch.cat([v.float() for _, v in pairs]))


def check_core(layer: str, rows: int, columns: int, rank: int, width: int) -> None:
    """Reject a core that exceeds a side of the weight, because the surplus parameters would never train."""
    if rank > rows or width > columns:
        raise ModelError(
            f"adapter.rank = {rank}: must be at most {min(rows, columns * rank // width)} for a core on {layer}, "
            f"which is {rows} x {columns}; or leave the layer out of adapter.targets"
        )


def singular_bases(weight: torch.Tensor, rank: int, seed: int) -> tuple[torch.Tensor, torch.Tensor]:
    """Approximate W's r dominant singular subspaces: orthonormal U [out, r] and V [r, in], float64 on the CPU.

    ``rank`` is at most the weight's smaller side (`check_core`).
    """
    w = weight.detach().cpu().double()
    generator = np.random.default_rng([seed, _STREAM, *w.shape])
    v = _orthonormalize(torch.from_numpy(generator.standard_normal((w.shape[1], rank))))
    for _ in range(_ITERATIONS):
        u = _orthonormalize(w @ v)
        v = _orthonormalize(w.T @ u)
    return u, v.T


def _orthonormalize(columns: torch.Tensor) -> torch.Tensor:
    """Return the Q of a QR decomposition with a positive diagonal in R, which is unique for full column rank."""
    q, r = torch.linalg.qr(columns)
    unique: torch.Tensor = q * torch.where(r.diagonal() < 0, -1.0, 1.0)
    return unique
