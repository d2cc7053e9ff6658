"""Key-value caches for Transformers models."""

from __future__ import annotations

from typing import Any

import torch
from transformers import DynamicCache, DynamicLayer
from transformers.cache_utils import DynamicSlidingWindowLayer

from symphony_fl.learning.model.key_values import ReorderingKeyValues
from symphony_fl.learning.model.memory_budget import has_only_attention


def can_fork_cache(model: Any) -> bool:
    """Return whether the cache holds only keys and values, so that its rows can be copied and differentiated."""
    # A family that allows recurrent layers is marked as stateful even if this model lists none.
    layer_types = getattr(model.config.get_text_config(), "layer_types", None)
    if getattr(model, "_is_stateful", False) and not has_only_attention(layer_types):
        return False
    if not getattr(model, "_supports_default_dynamic_cache", lambda: True)():
        return False
    layers = DynamicCache(config=model.config).layers
    return all(type(layer) in (DynamicLayer, DynamicSlidingWindowLayer) for layer in layers)


def create_cache(model: Any) -> DynamicCache:
    """Create an empty cache. Without gradients, its full-attention layers grow in place."""
    cache = DynamicCache(config=model.config)
    if not torch.is_grad_enabled():
        cache.layers = [GrowingLayer() if type(layer) is DynamicLayer else layer for layer in cache.layers]
    return cache


class GrowingLayer(DynamicLayer):
    """A cache layer that does not copy the earlier tokens for each new one."""

    def __init__(self) -> None:
        super().__init__()
        self._storage = ReorderingKeyValues()

    def update(
        self, key_states: torch.Tensor, value_states: torch.Tensor, *args: Any, **kwargs: Any
    ) -> tuple[torch.Tensor, torch.Tensor]:
        """Append new tokens' keys and values [B, K, n, D], and return those of all tokens."""
        if not self.is_initialized:
            self.lazy_initialization(key_states, value_states)
        self.keys, self.values = self._storage.append(0, key_states, value_states)
        return self.keys, self.values

    def keep_start(self, length: int) -> None:
        """Keep the first `length` tokens. An empty layer stays unchanged."""
        if self._storage.layers:
            self._storage.crop(length)
            self.keys, self.values = self._storage.layers[0]

    def batch_select_indices(self, indices: torch.Tensor) -> None:
        """Keep these batch rows, in this order, in place. An empty layer stays unchanged."""
        if self._storage.layers:
            self._storage.batch_select_indices(indices)
            self.keys, self.values = self._storage.layers[0]


class OpaqueCache:
    """A cache of unknown layout, such as that of a hybrid or recurrent model.

    The model creates ``native`` and extends it one token at a time. For anything else, the tokens are read again.
    """

    def __init__(self) -> None:
        self.native: Any = None
        self._history: torch.Tensor | None = None  # ids and positions [2, B, L]

    def batch_select_indices(self, indices: torch.Tensor, /) -> None:
        """Keep these rows of the token history and drop the native cache, so the next pass reads the tokens again."""
        self.native = None
        if self._history is not None:
            self._history = self._history[:, indices]

    def keep(self, native: Any) -> None:
        """Keep the model's cache if it has attention layers. Purely recurrent models read their masks differently."""
        has_attention = any(isinstance(layer, DynamicLayer) for layer in getattr(native, "layers", ()))
        self.native = native if has_attention else None

    def extend(self, ids: torch.Tensor, positions: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
        """Record new tokens [B, n]. Return the ids and positions that the model has to read."""
        new = torch.stack([ids, positions])
        self._history = new if self._history is None else torch.cat([self._history, new], dim=2)
        if ids.shape[1] > 1:
            self.native = None
        return (self._history[0], self._history[1]) if self.native is None else (ids, positions)
