"""A model's forward pass as sampling and learning see it, and the plain one of `llama_forward.py`, which also gives the
gradient of every record by itself.

That of transformers' modules is in `modules/module_forward.py`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from functools import cached_property
from typing import Protocol

import torch

from symphony_fl.learning.model.key_values import ForkingKeyValues, KeyValues
from symphony_fl.learning.model.llama_forward import (
    Llama,
    Projection,
    llama_logits,
    llama_states,
)
from symphony_fl.learning.model.memory_budget import ModelShape
from symphony_fl.learning.model.packed_linear import use_packed_weights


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


class BudgetedForward(Forward, ABC):
    """A forward pass that can run within a memory budget. Any other `Forward` reads each batch whole.

    Attributes
    ----------
    forks_cache : whether the rows of a cache can be copied cheaply and with gradient.
    trains_head : whether the output layer has trained parameters.
    """

    forks_cache: bool = True
    trains_head: bool

    @cached_property
    def shape(self) -> ModelShape:
        return self.compute_shape()

    @abstractmethod
    def compute_shape(self) -> ModelShape:
        """Return the sizes that determine the model's memory use."""

    @abstractmethod
    def read_rows(
        self, ids: torch.Tensor, mask: torch.Tensor, positions: torch.Tensor, *, checkpointed: bool
    ) -> torch.Tensor:
        """Return the `states` of whole rows, without a cache. ``checkpointed`` saves only each layer's input."""

    @abstractmethod
    def project(self, states: torch.Tensor) -> torch.Tensor:
        """Return float32 logits [..., V] of this pass's states [..., hidden]."""

    def pack_weights(self) -> AbstractContextManager[None]:
        """Decode with packed weights inside the context."""
        return use_packed_weights()


class LlamaForward(BudgetedForward):
    """`llama_forward.py` on a model that it knows."""

    def __init__(self, llama: Llama) -> None:
        self.llama = llama
        self.device = llama.embedding.device
        self.context = llama.context
        self.allows_gaps = True
        self.trains_head = llama.head.a is not None

    def compute_shape(self) -> ModelShape:
        llama = self.llama
        projections = [
            one for layer in llama.layers for one in (layer.qkv, layer.out, layer.gate_up, layer.down)
        ]
        weights = [llama.embedding, llama.head.weight]
        weights += [weight for one in projections for weight in (one.weight, *getattr(one, "others", ()))]
        hidden, inner = llama.layers[0].down.weight.shape
        shape = ModelShape.from_config(
            {
                "hidden_size": hidden,
                "intermediate_size": inner,
                "num_hidden_layers": len(llama.layers),
                "num_attention_heads": llama.heads,
                "num_key_value_heads": llama.kv_heads,
                "head_dim": llama.head_size,
                "vocab_size": len(llama.embedding),
            },
            parameters=sum({weight.data_ptr(): weight.numel() for weight in weights}.values()),
            adapter_parameters=llama.adapter_parameters,
        )
        if not llama.is_wide:
            return replace(shape, pair_width=llama.heads, packed_bytes=0)
        width = 6 * hidden + 3 * llama.heads * llama.head_size + 2 * inner
        return replace(shape, activation_width=width, context_width=shape.cache_width, pair_width=0)

    def read_rows(
        self, ids: torch.Tensor, mask: torch.Tensor, positions: torch.Tensor, *, checkpointed: bool
    ) -> torch.Tensor:
        return llama_states(self.llama, ids, mask, positions, None, checkpointed=checkpointed)

    def project(self, states: torch.Tensor) -> torch.Tensor:
        return self.llama.head(states)

    def new_cache(self) -> KeyValues:
        return ForkingKeyValues() if self.llama.is_wide else KeyValues()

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
