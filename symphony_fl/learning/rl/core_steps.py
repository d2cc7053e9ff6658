"""The whitened steps of `cores`. The bases have done the whitening, so this is Muon (Jordan et al., 2024).

Shapes: F cores, K rank, W width.
"""

from __future__ import annotations

import math

import torch

from symphony_fl.learning.rl.adamw import AdamW

SOFTNESS = 0.1  # of the largest singular value; weaker components of the momentum are amplified less


class CoreSteps(AdamW):
    """Orthogonalized momentum. The rate is the root mean square of a step of a square core, as with AdamW."""

    @torch.no_grad()
    def step(self) -> None:
        """Update the cores that have a gradient."""
        if not (cores := [core for core in self._parameters if core.grad is not None]):
            return
        momenta = []
        for core in cores:
            state = self._prepare_state(core)
            state["step"] += 1
            momenta.append(state["exp_avg"].lerp_(core.grad, 1 - self._betas[0]))
        for core, step_KW in zip(cores, _orthogonalize(torch.stack(momenta)), strict=True):
            core.mul_(1 - self.rate * self._weight_decay)
            core.sub_(step_KW, alpha=self.rate * math.sqrt(len(core)))


def _orthogonalize(matrices_FKW: torch.Tensor) -> torch.Tensor:
    """Return the matrices with their singular values brought close to 1; zeros for zeros."""
    squares_FKK = (matrices_FKW @ matrices_FKW.mT).cpu().double()  # MPS has no float64
    squares_FK, vectors_FKK = torch.linalg.eigh(squares_FKK)
    values_FK = squares_FK.clamp(min=0).sqrt()
    divisors_F1K = (values_FK + SOFTNESS * values_FK[:, -1:] + 1e-20).unsqueeze(1)
    inverse_FKK: torch.Tensor = (vectors_FKK / divisors_F1K) @ vectors_FKK.mT
    return inverse_FKK.float().to(matrices_FKW.device) @ matrices_FKW
