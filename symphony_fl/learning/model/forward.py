"""The forward pass protocol of sampling and training, its plain Llama implementation, and per-record gradients.

The implementation on transformers' modules is in `modules/module_forward.py`.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Callable, Hashable, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any, Protocol

import torch

from symphony_fl.learning.model.key_values import ForkingKeyValues, KeyValues
from symphony_fl.learning.model.llama_forward import (
    Llama,
    Projection,
    Tail,
    llama_logits,
    llama_states,
    read_tails,
)
from symphony_fl.learning.model.memory_budget import ModelShape
from symphony_fl.learning.model.packed_linear import use_packed_weights


class Cache(Protocol):
    """Keys and values of the tokens read so far."""

    def batch_select_indices(self, indices: torch.Tensor, /) -> None:
        """Keep these batch rows, in this order, in place. A row may occur several times."""
        ...


class Forward(Protocol):
    """The forward pass of a model with its current adapter.

    Do not reuse it after the adapter changes, because its folded weights would be stale.

    An optional attribute ``allows_gaps`` is true if masked tokens in the middle of a row have no effect.
    """

    device: torch.device
    context: int | None
    """The context length in tokens, or None if it is unlimited."""

    def new_cache(self) -> Cache:
        """Create an empty key-value cache for `logits` and `states`."""
        ...

    def logits(
        self,
        ids: torch.Tensor,
        mask: torch.Tensor,
        positions: torch.Tensor,
        cache: Cache,
        *,
        last_only: bool,
    ) -> torch.Tensor:
        """Return float32 next-token logits [B, n, V] for ``ids`` [B, n], or [B, 1, V] with ``last_only``.

        ``mask`` [B, L] covers the cache, which grows by n tokens, and ``ids``.
        """
        ...

    def states(
        self, ids: torch.Tensor, mask: torch.Tensor, positions: torch.Tensor, cache: Cache
    ) -> torch.Tensor:
        """Return the final hidden states at ``ids``, float32 [B, n, hidden], for the output layer or a value head."""
        ...


@dataclass
class KeptSequence:
    """A sequence that `sequence_reader.py` has read, and its keys and values."""

    ids: list[int] = field(default_factory=list)
    cache: Any = None


class BudgetedForward(Forward, ABC):
    """A forward pass that can run within a memory budget. Any other `Forward` reads each batch whole.

    Attributes
    ----------
    forks_cache : whether the rows of a cache can be copied cheaply and with gradient.
    trains_head : whether the output layer has trained parameters.
    reads_trees : whether `read_rows` takes a boolean mask [B, 1, n, n] of the tokens that each token attends to.
    shares_cache : whether the cache stores the common start of its rows once.
    joins_tails : whether `read_tails` takes one pass.
    recall : returns the sequences that earlier passes with the same adapter have kept, by key, the oldest first.
    """

    forks_cache: bool = True
    reads_trees: bool = False
    shares_cache: bool = False
    joins_tails: bool = False
    trains_head: bool
    recall: Callable[[], dict[Hashable, KeptSequence]] = dict

    @cached_property
    def shape(self) -> ModelShape:
        """The sizes that determine the model's memory use, computed once."""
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

    @abstractmethod
    def crop_cache(self, cache: Any, length: int) -> None:
        """Keep the first `length` tokens of a cache with one row. It needs ``allows_gaps``."""

    def read_tails(self, tails: Sequence[Tail]) -> Sequence[torch.Tensor]:
        """Return the `states` [n, hidden] of each sequence's new tokens, and extend its cache."""
        return [self.states(*tail.build_inputs(self.device), tail.cache)[0] for tail in tails]

    def pack_weights(self) -> AbstractContextManager[None]:
        """Return a context for faster CPU decoding with FBGEMM's packed float16 weights. It disables gradients."""
        return use_packed_weights()


class LlamaForward(BudgetedForward):
    """The plain forward pass of `llama_forward.py`."""

    def __init__(self, llama: Llama) -> None:
        self.llama = llama
        self.device = llama.embedding.device
        self.context = llama.context
        self.allows_gaps = True
        self.reads_trees = llama.is_wide  # a narrow model stores the scores of all pairs
        self.shares_cache = llama.is_wide
        self.joins_tails = True
        self.trains_head = llama.head.a is not None

    def compute_shape(self) -> ModelShape:
        llama = self.llama
        projections = [
            projection
            for layer in llama.layers
            for projection in (layer.qkv, layer.out, layer.gate_up, layer.down)
        ]
        weights = [llama.embedding, llama.head.weight]
        weights += [
            weight
            for projection in projections
            for weight in (projection.weight, *getattr(projection, "others", ()))
        ]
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
        if llama.autocast:
            shape = shape.add_autocast_copies()
        width = 6 * hidden + 3 * llama.heads * llama.head_size + 2 * inner
        shape = replace(shape, caches_prefixes=llama.count_frozen_layers() > 0)
        return replace(shape, activation_width=width, context_width=shape.cache_width, pair_width=0)

    def read_rows(
        self, ids: torch.Tensor, mask: torch.Tensor, positions: torch.Tensor, *, checkpointed: bool
    ) -> torch.Tensor:
        return llama_states(self.llama, ids, mask, positions, None, checkpointed=checkpointed)

    def project(self, states: torch.Tensor) -> torch.Tensor:
        return self.llama.project(states)

    def read_tails(self, tails: Sequence[Tail]) -> Sequence[torch.Tensor]:
        """Read several tails in one pass. A single one may start with a cached prefix."""
        return read_tails(self.llama, tails) if len(tails) > 1 else super().read_tails(tails)

    def crop_cache(self, cache: KeyValues, length: int) -> None:
        cache.crop(length)

    def new_cache(self) -> KeyValues:
        """Create an empty cache. For a wide model, it stores a prompt once for all rows that continue it."""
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
    """Per-record gradients from one batched pass, for clipping in DP-SGD.

    An instance serves one adapter state and one loss. Each record gets a copy of the factors through which a
    layer's gradient reaches the adapter (`Projection.a` and ``b``), so autograd separates the records. One
    batched backward pass then carries the copies' gradients to the adapter's parameters. Li et al., "Large
    Language Models Can Be Strong Differentially Private Learners", arXiv 2110.05679, use hooks instead.

    Parameters
    ----------
    llama : the model, with gradient to the adapter.
    records : N. Each record owns an equal number of consecutive rows of the input to ``forward``.

    Attributes
    ----------
    forward : computes the records' losses. Rows of different records must not be mixed.
    """

    def __init__(self, llama: Llama, records: int) -> None:
        self._records = records
        self._shared: list[torch.Tensor] = []
        self._copies: list[torch.Tensor] = []
        layers = tuple(
            replace(
                layer,
                qkv=self._copy_projection(layer.qkv),
                out=self._copy_projection(layer.out),
                gate_up=self._copy_projection(layer.gate_up),
                down=self._copy_projection(layer.down),
            )
            for layer in llama.layers
        )
        self.forward = LlamaForward(
            replace(llama, layers=layers, head=self._copy_projection(llama.head), packs=False)
        )

    def of(self, loss: torch.Tensor, parameters: Sequence[torch.nn.Parameter]) -> list[torch.Tensor]:
        """Differentiate the sum of the records' losses, and return float32 [N, *shape] for each parameter."""
        copy_gradients = torch.autograd.grad(loss, self._copies)
        return list(torch.autograd.grad(self._shared, parameters, copy_gradients, is_grads_batched=True))

    def _copy_projection(self, projection: Projection) -> Projection:
        """Return the projection with per-record copies of its adapter factors, or unchanged if it has no adapter."""
        if projection.a is None or projection.b is None:
            return projection
        return replace(projection, a=self._copy_factor(projection.a), b=self._copy_factor(projection.b))

    def _copy_factor(self, factor: torch.Tensor) -> torch.Tensor:
        """Return a detached per-record view [N, *shape] of a factor, and register it for `of` if it is trained."""
        copy = factor.detach().expand(self._records, *factor.shape)
        if factor.requires_grad:
            copy.requires_grad_()
            self._shared.append(factor)
            self._copies.append(copy)
        return copy
