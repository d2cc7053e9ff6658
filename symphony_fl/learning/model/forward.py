"""A model's forward pass as sampling and learning see it, and the plain one of `llama_forward.py`, which also gives the
gradient of every record by itself.

That of transformers' modules is in `modules/module_forward.py`.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from typing import Protocol

import torch

from symphony_fl.learning.model.llama_forward import (
    GrowingKeyValues,
    KeyValues,
    Llama,
    Projection,
    llama_logits,
    llama_states,
)


class Cache(Protocol):
    """Keys and values of the tokens read so far."""

    def batch_select_indices(self, indices: torch.Tensor, /) -> None: ...


class Forward(Protocol):
    """A model as it is now, ready to read tokens.

    Do not keep it over a change of the adapter: folded weights would be those of before.

    An optional attribute ``allows_gaps`` is true if masked tokens in the middle of a row have no effect.
    """

    device: torch.device
    context: int | None
    """Tokens that it can read; None where there is no limit."""

    def new_cache(self) -> Cache: ...

    def logits(
        self,
        ids: torch.Tensor,
        mask: torch.Tensor,
        positions: torch.Tensor,
        cache: Cache,
        *,
        last_only: bool,
    ) -> torch.Tensor:
        """Float32 [B, n, V] of the token after each of ``ids`` [B, n], or [B, 1, V] after the last of them.

        ``mask`` [B, L] covers the cache, which grows by n tokens, and ``ids``.
        """
        ...

    def states(
        self, ids: torch.Tensor, mask: torch.Tensor, positions: torch.Tensor, cache: Cache
    ) -> torch.Tensor:
        """Float32 [B, n, hidden] at each of ``ids``: what logits are made of, and what a value head reads."""
        ...


class LlamaForward:
    """`llama_forward.py` on a model that it knows."""

    def __init__(self, llama: Llama) -> None:
        self.llama = llama
        self.device = llama.embedding.device
        self.context = llama.context
        self.allows_gaps = True

    def new_cache(self) -> KeyValues:
        return GrowingKeyValues() if self.llama.is_wide and not torch.is_grad_enabled() else KeyValues()

    def logits(
        self,
        ids: torch.Tensor,
        mask: torch.Tensor,
        positions: torch.Tensor,
        cache: Cache,
        *,
        last_only: bool,
    ) -> torch.Tensor:
        assert isinstance(cache, KeyValues)
        return llama_logits(self.llama, ids, mask, positions, cache, last_only=last_only)

    def states(
        self, ids: torch.Tensor, mask: torch.Tensor, positions: torch.Tensor, cache: Cache
    ) -> torch.Tensor:
        assert isinstance(cache, KeyValues)
        return llama_states(self.llama, ids, mask, positions, cache)


class RecordGradients:
    """The gradient of every record from one pass over all of them: what differential privacy clips.

    For one reading of the model, and one loss. Each record has a copy of the factors through which a layer's gradient
    reaches the adapter (`Projection.a` and ``b``), so autograd keeps the records apart. From the copies, all records'
    gradients go on to the adapter's parameters together. Li et al., "Large Language Models Can Be Strong Differentially
    Private Learners", arXiv 2110.05679, do it by hooks.

    Parameters
    ----------
    llama : with gradient to the adapter.
    records : N; each has as many consecutive rows of whatever ``forward`` is given.

    Attributes
    ----------
    forward : to compute the records' losses with. Rows of different records must not be mixed.
    """

    def __init__(self, llama: Llama, records: int) -> None:
        self._records = records
        self._shared: list[torch.Tensor] = []
        self._copies: list[torch.Tensor] = []
        layers = tuple(
            replace(
                layer,
                qkv=self._copied(layer.qkv),
                out=self._copied(layer.out),
                gate_up=self._copied(layer.gate_up),
                down=self._copied(layer.down),
            )
            for layer in llama.layers
        )
        self.forward = LlamaForward(replace(llama, layers=layers, head=self._copied(llama.head), packs=False))

    def of(self, loss: torch.Tensor, parameters: Sequence[torch.nn.Parameter]) -> list[torch.Tensor]:
        """Of the sum of the records' losses: for every parameter float32 [N, *shape]."""
        found = torch.autograd.grad(loss, self._copies)
        return list(torch.autograd.grad(self._shared, parameters, found, is_grads_batched=True))

    def _copied(self, projection: Projection) -> Projection:
        if projection.a is None or projection.b is None:
            return projection
        return replace(projection, a=self._copy(projection.a), b=self._copy(projection.b))

    def _copy(self, factor: torch.Tensor) -> torch.Tensor:
        copy = factor.detach().expand(self._records, *factor.shape)
        if factor.requires_grad:
            copy.requires_grad_()
            self._shared.append(factor)
            self._copies.append(copy)
        return copy
