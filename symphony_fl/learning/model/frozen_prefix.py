"""A long prompt prefix, such as a list of tools, in the layers below the adapter.

Those layers never change, so sampling, training and evaluation can share one reading. The prefix is always read in a
pass of its own, so results do not depend on the cache's content.
"""

from __future__ import annotations

from collections.abc import Callable, Hashable
from typing import Any, NamedTuple

import torch
from torch.utils.weak import WeakIdKeyDictionary

MIN_TOKENS = 384
MAX_TOKENS = 4096
BLOCK = 64  # prefixes of nearly the same length share an entry
ENTRIES = 2  # per model

_entries: Any = WeakIdKeyDictionary()  # type: ignore[no-untyped-call]


class FrozenPrefix(NamedTuple):
    """The last frozen layer's states [P, hidden], and each frozen layer's keys and values."""

    states: torch.Tensor
    layers: list[tuple[torch.Tensor, torch.Tensor]]


def measure_prefix(mask: torch.Tensor, new: int) -> int:
    """Return the reusable length of a single row or tree of `new` tokens that nothing precedes; otherwise 0."""
    if len(mask) > 1 or mask.shape[-1] != new or new <= MIN_TOKENS:
        return 0
    seen_by_last = mask.reshape(-1, new)[-1, :-1]
    length = min(MAX_TOKENS, int(seen_by_last.long().cumprod(dim=0).sum())) // BLOCK * BLOCK
    return length if length >= MIN_TOKENS else 0


def load_prefix(weight: torch.Tensor, key: Hashable, read: Callable[[], FrozenPrefix]) -> FrozenPrefix:
    """Return the prefix `key` of the model that owns `weight`, and `read` it unless it is a recent one."""
    entries: dict[Hashable, FrozenPrefix] = _entries.setdefault(weight, {})
    prefix = entries.pop(key, None) or read()
    entries[key] = prefix
    for stale in list(entries)[:-ENTRIES]:
        entries.pop(stale, None)
    return prefix
