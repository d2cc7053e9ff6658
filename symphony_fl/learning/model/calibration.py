"""The frozen bases of `cores`, from the directions that a layer's inputs and output gradients take on shared text.

V spans the strongest directions of the inputs, and U those of the gradients. Each is scaled down by its strength, so
steps and the noise of a sparse update have about the same effect along all of them. As in Fed-SB (Singhal et al., arXiv
2502.15436), only the core between them is trained. Departure: the bases come from public text, so nobody sends them.

Every operation is smooth in the model's outputs. Processors that round differently get nearly the same bases, which
their fingerprints confirm.

Shapes: N tokens, D inputs or outputs of a layer, L columns of a sketch, K directions of a basis.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cache
from itertools import batched
from typing import NamedTuple

import numpy as np
import torch
from torch.nn.functional import cross_entropy, normalize

from symphony_fl.exchange.flat import digest
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.core_adapter import singular_bases
from symphony_fl.learning.model.tokenizer import left_padded
from symphony_fl.storage.bases import Bases

type Row = tuple[Sequence[int], Sequence[int]]
"""The tokens of a prompt and of its answer."""


class Group(NamedTuple):
    """Rows after a shared `context`, such as a list of tools, which training holds constant."""

    rows: Sequence[Row]
    context: Sequence[int] = ()


BATCH_ROWS = 8
OVERSAMPLING = 3
RIDGE = 1e-4  # of the mean eigenvalue, which bounds the effect of rounding
CORE_GAIN = 22.0  # of V, so that cores take the learning rates of LoRA's factors
FINGERPRINT_BITS = 32


class Sketch:
    """A Nyström approximation of the second moment of a stream of vectors (Tropp et al., arXiv 1706.05736)."""

    def __init__(self, width: int, rank: int, device: torch.device) -> None:
        self._rank = rank
        self._probe_DL = _draw_probe(width, min(width, OVERSAMPLING * rank)).to(device)
        self._product_DL = torch.zeros_like(self._probe_DL)

    def add(self, vectors_ND: torch.Tensor) -> None:
        """Add vectors."""
        self._product_DL.addmm_(vectors_ND.T, vectors_ND @ self._probe_DL)

    def compute_basis(self) -> torch.Tensor:
        """Return the strongest directions [D, K]. The weakest have a length of about 1, and stronger ones less."""
        probe_DL, product_DL = self._probe_DL.cpu().double(), self._product_DL.cpu().double()
        size = (probe_DL * product_DL).sum(dim=0).mean()
        product_DL = product_DL / size.clamp(min=1e-30) + RIDGE * probe_DL
        lower_LL = torch.linalg.cholesky(probe_DL.T @ product_DL)
        root_DL = torch.linalg.solve_triangular(lower_LL.T, product_DL, upper=True, left=False)
        axes_DK, _ = singular_bases(root_DL, self._rank, 0)
        parts_KL = axes_DK.T @ root_DL
        values_K, vectors_KK = torch.linalg.eigh(parts_KL @ parts_KL.T)
        floor = values_K[self._rank // 8]
        lengths_K = (2 * floor / (values_K + floor)).sqrt()
        basis_DK: torch.Tensor = axes_DK @ (vectors_KK * lengths_K) @ vectors_KK.T
        return basis_DK.float()


def calibrate_bases(observed: Policy, rank: int, width: int, groups: Sequence[Group]) -> Bases:
    """Return the bases of cores [rank, width] for the layers of `observed`, a LoRA policy that never autocasts."""
    factors: dict[str, torch.Tensor] = dict(zip(observed.layout.names, observed.parameters(), strict=True))
    partners = {
        b: factors[name.replace(".lora_B.", ".lora_A.")] for name, b in factors.items() if ".lora_B." in name
    }
    sketches = {b: Sketch(len(b), rank, b.device) for b in partners}
    sketches |= {a: Sketch(a.shape[1], width, a.device) for a in partners.values()}
    inputs: dict[torch.Tensor, torch.Tensor] = {}

    def observe(factor: torch.Tensor, vectors: torch.Tensor) -> None:
        """Add a layer's inputs and gradients. A token weighs as much as it changes the layer's weight."""
        vectors_ND = vectors.detach().flatten(end_dim=-2).float()
        if factor not in partners:
            inputs[factor] = vectors_ND
            return
        inputs_ND = inputs.pop(partners[factor])
        weights_N1 = (inputs_ND.norm(dim=1, keepdim=True) * vectors_ND.norm(dim=1, keepdim=True)).sqrt()
        sketches[partners[factor]].add(normalize(inputs_ND) * weights_N1)
        sketches[factor].add(normalize(vectors_ND) * weights_N1)

    with observed.observe(observe), torch.enable_grad():
        for rows, context in groups:
            for batch in batched(sorted(rows, key=lambda row: sum(map(len, row))), BATCH_ROWS, strict=False):
                _differentiate(observed, batch, context)
    arrays = {}
    for name, factor in factors.items():
        basis_DK = sketches.pop(factor).compute_basis()
        arrays[name] = (basis_DK if factor in partners else CORE_GAIN * basis_DK.T).contiguous().numpy()
    return Bases(
        {name: one.astype(np.float16) for name, one in arrays.items()},
        compute_fingerprint([*arrays.values()]),
    )


def prepend_factors(bases: Bases, factors: Mapping[str, np.ndarray]) -> Bases:
    """Return the bases behind the directions of a LoRA adapter, which identity cores then reproduce."""
    arrays = {
        name: np.concatenate([factors[name], basis], axis=int(".lora_B." in name), dtype=np.float16)
        for name, basis in bases.arrays.items()
    }
    return Bases(arrays, bases.fingerprint + digest(np.concatenate([*factors.values()], axis=None)))


def compute_fingerprint(arrays: Sequence[np.ndarray]) -> bytes:
    """Return the signs of random projections of the arrays (Charikar, 2002).

    A relative difference of d changes each with a probability of d / pi.
    """
    generator = np.random.default_rng(0)
    sums = np.zeros(FINGERPRINT_BITS)
    for array in arrays:
        left, right = (generator.standard_normal((FINGERPRINT_BITS, size)) for size in array.shape)
        sums += (left @ array * right).sum(axis=1) / np.linalg.norm(array)
    return np.packbits(sums > 0).tobytes()


def _differentiate(policy: Policy, rows: Sequence[Row], context: Sequence[int]) -> None:
    """Take the gradient of the answers' loss in one pass, whatever the memory budget, since all members must agree."""
    device = policy.base.device
    forward = policy.forward(train=False)
    held = list(context) if getattr(forward, "allows_gaps", False) else []
    sequences = [[*context[len(held) :], *prompt, *answer[:-1]] for prompt, answer in rows]
    ids, mask = (one.to(device) for one in left_padded(sequences, 0))
    positions = len(held) + (mask.cumsum(dim=1) - 1).clamp(min=0)
    if held:
        cache = forward.new_cache()
        ones = mask.new_ones(len(rows), len(held))
        with torch.no_grad():
            forward.states(ids.new_tensor([held]), ones[:1], ones[:1].cumsum(dim=1) - 1, cache)
        cache.batch_select_indices(torch.zeros_like(mask[:, 0]))
        states = forward.states(ids, torch.cat([ones, mask], dim=1), positions, cache)
    else:
        states = forward.read_rows(ids, mask, positions, checkpointed=False)
    scored = torch.cat([own[-len(answer) :] for own, (_, answer) in zip(states, rows, strict=True)])
    targets = torch.tensor([token for _, answer in rows for token in answer], device=device)
    torch.autograd.grad(cross_entropy(forward.project(scored), targets, reduction="sum"), policy.parameters())


@cache
def _draw_probe(width: int, count: int) -> torch.Tensor:
    """Return orthonormal columns [D, L], the same on every machine."""
    random_DL = torch.from_numpy(np.random.default_rng(width).standard_normal((width, count)))
    probe_DL: torch.Tensor = torch.linalg.qr(random_DL).Q.float()
    return probe_DL
