"""Reuse of a long prompt prefix, such as a list of tools, by a model whose lower layers have no adapter.

The frozen layers' result serves every pass. That of the adapted layers serves all passes without gradient until the
adapter changes, and with gradient those of one optimizer step. The prefix is always read in a pass of its own, so
results do not depend on the cache's content. A learner may also hold a prefix constant for several steps
(`Policy.hold_prefixes`), which approximates their gradients.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Any, NamedTuple

import torch
from torch.utils.weak import WeakIdKeyDictionary

from symphony_fl.learning.model.key_values import KeyValues
from symphony_fl.learning.model.memory_budget import CACHED_PREFIXES, MAX_PREFIX, MIN_PREFIX

BLOCK = 64  # prefixes of nearly the same length share an entry

_entries: Any = WeakIdKeyDictionary()  # type: ignore[no-untyped-call]


class Prefix(NamedTuple):
    """The states [P, hidden] after some layers, and the keys and values of each of these layers."""

    states: torch.Tensor
    layers: list[tuple[torch.Tensor, torch.Tensor]]


class RecordingKeyValues(KeyValues):
    """Records the keys and values of one pass. A checkpointed layer may repeat its call."""

    def append(
        self, layer: int, keys: torch.Tensor, values: torch.Tensor
    ) -> tuple[torch.Tensor, torch.Tensor]:
        keys = keys.contiguous()  # a view would keep the queries alive
        if layer == len(self.layers):
            self.layers.append((keys, values))
        return keys, values


class PrefixedKeyValues(KeyValues):
    """Puts a prefix before the keys and values of one pass, and stores both in an empty `cache`, if any."""

    def __init__(self, prefix: Prefix, cache: KeyValues | None) -> None:
        self.layers = prefix.layers
        self._cache = cache

    def append(
        self, layer: int, keys: torch.Tensor, values: torch.Tensor
    ) -> tuple[torch.Tensor, torch.Tensor]:
        earlier_keys, earlier_values = self.layers[layer]
        keys = torch.cat([earlier_keys, keys], dim=2)
        values = torch.cat([earlier_values, values], dim=2)
        if self._cache is not None:
            self._cache.append(layer, keys, values)
        return keys, values


class SharedPrefix:
    """The first prefix of an optimizer step, which is differentiated once for all the step's losses.

    Their gradients accumulate in detached copies of its tensors, and `backward` passes them on to the adapter.

    Parameters
    ----------
    read : computes the prefix of ids [1, P] in a graph of its own.
    """

    def __init__(self, read: Callable[[torch.Tensor], Prefix]) -> None:
        self._read = read
        self._ids: torch.Tensor | None = None
        self._copy: Prefix | None = None
        self._pairs: list[tuple[torch.Tensor, torch.Tensor]] = []

    def load(self, ids: torch.Tensor) -> Prefix | None:
        """Return the prefix of `ids`, or None if another one is shared."""
        if self._ids is None:
            # The hooks hide this graph from an enclosing checkpoint, whose second run does not build it.
            with torch.autograd.graph.saved_tensors_hooks(torch.detach, torch.detach):
                prefix = self._read(ids)
            layers = [(self._detach(keys), self._detach(values)) for keys, values in prefix.layers]
            self._copy = Prefix(self._detach(prefix.states), layers)
            self._ids = ids
        return self._copy if torch.equal(self._ids, ids) else None

    def backward(self) -> None:
        """Add the prefix's part of the losses' gradient to the adapter."""
        sources = []
        gradients = []
        for source, copy in self._pairs:
            if copy.grad is not None and copy.grad.any():  # the last states rarely predict a scored token
                sources.append(source)
                gradients.append(copy.grad)
        if sources:
            torch.autograd.backward(sources, gradients)

    def _detach(self, source: torch.Tensor) -> torch.Tensor:
        if not source.requires_grad:
            return source
        copy = source.detach().requires_grad_()
        self._pairs.append((source, copy))
        return copy


def measure_prefix(mask: torch.Tensor, new: int, limit: int = 0, known: int = 0) -> int:
    """Return the reusable length of a single row or tree of `new` tokens that nothing precedes; otherwise 0.

    A `limit` above 0 bounds the length. A `known` length, of a start that is expected to recur, is taken as it is.
    """
    if len(mask) > 1 or mask.shape[-1] != new or new <= (known or MIN_PREFIX):
        return 0
    seen_by_last = mask.reshape(-1, new)[-1, :-1]
    common = int(seen_by_last.long().cumprod(dim=0).sum())
    if 0 < known <= min(common, MAX_PREFIX):
        return known
    length = min(common, limit or common, MAX_PREFIX) // BLOCK * BLOCK
    return length if length >= MIN_PREFIX else 0


def load_prefix(weight: torch.Tensor, key: Hashable, read: Callable[[], Prefix]) -> Prefix:
    """Return the prefix `key` of the model that owns `weight`, and `read` it unless it is a recent one."""
    entries: dict[Hashable, Prefix] = _entries.setdefault(weight, {})
    with torch.no_grad():
        prefix = entries.pop(key, None) or read()
    entries[key] = prefix
    for stale in list(entries)[:-CACHED_PREFIXES]:
        entries.pop(stale, None)
    return prefix
