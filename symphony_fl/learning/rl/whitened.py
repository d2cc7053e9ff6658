"""Orthogonalized momentum in the whitened coordinates of each layer's inputs and output gradients.

A few directions of a layer's inputs and gradients are common to all rows. They limit AdamW's rate, so agents take
nearly the same small step, and their mean teaches little more than one. Damping them leaves room for long steps along
the directions that tell rows apart. With momentum M of a factor and second moment C of its inputs (A) or gradients (B):

    step = (M C^-1 M^T)^(-1/2) M C^-1

This is Muon (Jordan et al., 2024) in the metric of K-FAC (Martens and Grosse, arXiv 1503.05671). C has a low rank plus
a multiple of the identity, and takes one subspace iteration per step (Povey et al., arXiv 1410.7455). Departure: each
token's vector is normalized, since a few tokens would otherwise decide C. C never leaves the agent.

A step of one factor is multiplied by the other. Its length therefore falls as both grow, which keeps the change of B A
in proportion to the learning rate.

With `one_component`, a round changes one row of each A and one column of each B: that with the largest whitened
momentum at its first step. The step keeps its length. Its update is thus sparse before any selection.

Shapes: F factors of one shape, R rank, D inputs of A or outputs of B, K directions, N tokens.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Mapping, Sequence

import numpy as np
import torch
from torch.nn.functional import normalize, one_hot

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.rl.adamw import AdamW
from symphony_fl.learning.rl.step_sizes import WHITENED_DIRECTIONS, WHITENED_GAIN

DAMPING = 0.05  # added to the eigenvalues of C, whose mean is 1
RENEWAL = 0.15  # the weight of a step's tokens in C
PRIOR_STEPS = 0.1  # the weight of the initial C, the identity
MIN_EIGENVALUE = 1e-3
RANK_TOLERANCE = 1e-5  # weaker components of the momentum are not amplified


class SecondMoments:
    """The strongest directions of F streams of vectors. `axes_FKD` holds eigenvectors times their eigenvalues."""

    def __init__(self, streams: int, width: int, device: torch.device) -> None:
        count = max(1, min(WHITENED_DIRECTIONS, width // 2))
        random_DK = torch.randn(width, count, generator=torch.Generator().manual_seed(width))
        self.axes_FKD: torch.Tensor = torch.linalg.qr(random_DK).Q.T.repeat(streams, 1, 1).to(device)
        self._products_FKD = torch.zeros_like(self.axes_FKD)
        self._tokens_F = torch.zeros(streams, device=device)

    def clear(self) -> None:
        """Discard the vectors that were added since the last update."""
        self._products_FKD.zero_()
        self._tokens_F.zero_()

    def add(self, stream: int, vectors: torch.Tensor) -> None:
        """Add vectors [..., D]. Zeros, such as the gradients of padding, do not count."""
        vectors_ND = vectors.detach().flatten(end_dim=-2).float()
        squares_N = vectors_ND.norm(dim=1).square()
        weights_N = 1 / squares_N.clamp(min=1e-24)
        self._products_FKD[stream].addmm_(self.axes_FKD[stream] @ vectors_ND.T * weights_N, vectors_ND)
        self._tokens_F[stream] += squares_N @ weights_N

    def update(self, weight: float) -> None:
        """Move the estimate towards the added vectors by `weight`."""
        width = self.axes_FKD.shape[2]
        divisors_FK1 = self.axes_FKD.norm(dim=2, keepdim=True) * self._tokens_F.clamp(min=1)[:, None, None]
        mixed_FKD = self.axes_FKD.lerp(self._products_FKD * (width / divisors_FK1), weight)
        _, rotation_FKK = _decompose(mixed_FKD, mixed_FKD)
        axes_FKD = rotation_FKK.mT @ mixed_FKD
        self.axes_FKD = normalize(axes_FKD, dim=2) * axes_FKD.norm(dim=2, keepdim=True).clamp(
            min=MIN_EIGENVALUE
        )

    def solve(self, rows_FRD: torch.Tensor) -> torch.Tensor:
        """Return the rows times the inverse of the damped second moment."""
        _, count, width = self.axes_FKD.shape
        values_F1K = self.axes_FKD.norm(dim=2).unsqueeze(1)
        rest_F11 = (width - values_F1K.sum(dim=2, keepdim=True)).clamp(min=0) / max(1, width - count)
        removed_F1K = (1 - (rest_F11 + DAMPING) / (values_F1K + DAMPING)).clamp(min=0)
        solved_FRD: torch.Tensor = damp_directions(
            rows_FRD, self.axes_FKD, removed_F1K / values_F1K.square()
        ) / (rest_F11 + DAMPING)
        return solved_FRD


class Whitened(AdamW):
    """The optimizer of `learner.optimizer=whitened`. Factors that are not linear layers, as of experts, take AdamW."""

    def __init__(
        self,
        policy: Policy,
        *,
        rate: float,
        betas: tuple[float, float],
        weight_decay: float,
        one_component: bool = False,
    ) -> None:
        super().__init__(policy.parameters(), rate=rate, betas=betas, weight_decay=weight_decay)
        named = dict(zip(policy.layout.names, self._parameters, strict=True))
        self._pairs = [
            (named[name], named[name.replace(".lora_A.", ".lora_B.")]) for name in named if ".lora_A." in name
        ]
        self._transposed: set[torch.Tensor] = {b for _, b in self._pairs}
        self._one_component = one_component
        self._masks: dict[SecondMoments, torch.Tensor] = {}  # of the round's components, [F, R, 1]
        observable = policy.list_unrouted_factors()
        groups: dict[torch.Size, list[torch.Tensor]] = defaultdict(list)
        for factor in self._parameters:
            if factor in observable:
                groups[self._orient(factor, factor).shape].append(factor)
        self._groups = [
            (factors, SecondMoments(len(factors), shape[1], factors[0].device))
            for shape, factors in groups.items()
        ]
        self._streams = {
            factor: (moments, index)
            for factors, moments in self._groups
            for index, factor in enumerate(factors)
        }

    def observe(self, factor: torch.Tensor, vectors: torch.Tensor) -> None:
        """Record the inputs of an A, or the output gradients of a B."""
        if factor in self._streams:
            moments, index = self._streams[factor]
            moments.add(index, vectors)

    def start_round(self) -> None:
        """Let the next step choose the components anew."""
        self._masks.clear()

    def zero_grad(self) -> None:
        """Reset the gradients and the recorded vectors."""
        super().zero_grad()
        for _, moments in self._groups:
            moments.clear()

    @torch.no_grad()
    def step(self) -> None:
        """Update the parameters, unless none has a gradient."""
        if all(one.grad is None for one in self._parameters):
            return
        lengths = self._compute_lengths()
        for factors, moments in self._groups:
            self._step_group(factors, moments, lengths)
        super().step()

    def dump_axes(self) -> np.ndarray:
        """Return the second moments as one float32 vector."""
        parts = [moments.axes_FKD.flatten().cpu() for _, moments in self._groups]
        return torch.cat([torch.zeros(0), *parts]).numpy()

    def load_axes(self, axes: np.ndarray) -> None:
        """Load the result of `dump_axes`. Raises ValueError if it does not fit the adapter."""
        sizes = [moments.axes_FKD.numel() for _, moments in self._groups]
        if axes.shape != (sum(sizes),):
            raise ValueError(f"optimizer state: 'axes' must have {sum(sizes)} elements")
        for (_, moments), part in zip(self._groups, torch.tensor(axes).split_with_sizes(sizes), strict=True):
            moments.axes_FKD.copy_(part.view_as(moments.axes_FKD))

    def _compute_lengths(self) -> dict[torch.Tensor, torch.Tensor]:
        """Return the root mean square of each factor's step, in whitened coordinates."""
        change = WHITENED_GAIN * self.rate
        lengths: dict[torch.Tensor, torch.Tensor] = {}
        for a, b in self._pairs:
            size = a.square().mean().sqrt() + b.square().mean().sqrt()
            lengths |= dict.fromkeys((a, b), change / (size + math.sqrt(change)))
        return lengths

    def _step_group(
        self,
        factors: Sequence[torch.Tensor],
        moments: SecondMoments,
        lengths: Mapping[torch.Tensor, torch.Tensor],
    ) -> None:
        """Update factors of one shape, and consume their gradients."""
        momenta = []
        for factor in factors:
            state = self._prepare_state(factor)
            state["step"] += 1
            gradient = torch.zeros_like(factor) if factor.grad is None else factor.grad
            momenta.append(self._orient(factor, state["exp_avg"].lerp_(gradient, 1 - self._betas[0])))
            factor.grad = None
        moments.update(max(RENEWAL, 1 / (float(self.state[factors[0]]["step"]) + PRIOR_STEPS)))
        momentum_FRD = torch.stack(momenta)
        _, rank, width = momentum_FRD.shape
        if self._one_component:
            if moments not in self._masks:
                strengths_FR = (moments.solve(momentum_FRD) * momentum_FRD).sum(dim=2)
                self._masks[moments] = one_hot(strengths_FR.argmax(dim=1), rank).unsqueeze(2)
            steps_FRD = orthogonalize(momentum_FRD * self._masks[moments], moments) * math.sqrt(rank)
        else:
            steps_FRD = orthogonalize(momentum_FRD, moments)
        steps_FRD *= math.sqrt(width)
        for factor, step_RD in zip(factors, steps_FRD, strict=True):
            factor.mul_(1 - self.rate * self._weight_decay)
            factor.sub_(self._orient(factor, step_RD) * lengths[factor])

    def _orient(self, factor: torch.Tensor, values: torch.Tensor) -> torch.Tensor:
        """Convert between the factor's shape and [R, D]."""
        return values.T if factor in self._transposed else values


def damp_directions(rows: torch.Tensor, axes: torch.Tensor, removed: torch.Tensor) -> torch.Tensor:
    """Return rows [..., R, D] less `removed` [..., K] times their parts along orthogonal axes [..., K, D]."""
    return rows - (rows @ axes.mT * removed) @ axes


def orthogonalize(momentum_FRD: torch.Tensor, moments: SecondMoments) -> torch.Tensor:
    """Return the steepest steps whose rows are orthonormal under the second moments; zeros for no momentum."""
    solved_FRD = moments.solve(momentum_FRD)
    values_FR, vectors_FRR = _decompose(solved_FRD, momentum_FRD)
    roots_FR = (values_FR.abs() + RANK_TOLERANCE * values_FR[:, -1:].abs() + 1e-20).rsqrt()
    return (vectors_FRR * roots_FR.unsqueeze(1)) @ vectors_FRR.mT @ solved_FRD


def _decompose(left: torch.Tensor, right: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
    """Return the ascending eigenvalues and the eigenvectors of the small symmetric matrices `left @ right.mT`."""
    values, vectors = torch.linalg.eigh((left @ right.mT).cpu().double())  # MPS has no float64
    return values.float().to(left.device), vectors.float().to(left.device)
