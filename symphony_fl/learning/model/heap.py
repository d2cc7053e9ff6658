"""Return freed heap pages to the system when the process nears its memory budget.

glibc reuses the gaps between long-lived tensors poorly. Without trimming, a checkpointed pass takes four times the
memory of its tensors.
"""

from __future__ import annotations

import ctypes
from collections.abc import Callable
from typing import Any

import psutil
from torch.utils.checkpoint import checkpoint

from symphony_fl.learning.model.memory_budget import get_host_budget

THRESHOLD = 0.8  # of the budget
MIN_GROWTH = 64 << 20  # between trims, because released pages have to be faulted in again

_malloc_trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
_lowest = 0  # resident size since the last trim


def trim_heap() -> None:
    """Release free heap pages if resident memory exceeds `THRESHOLD` of the budget and has grown by `MIN_GROWTH`."""
    global _lowest
    resident = psutil.Process().memory_info().rss
    _lowest = min(_lowest, resident)
    if resident > max(THRESHOLD * get_host_budget(), _lowest + MIN_GROWTH):
        release_free_pages()


def release_free_pages() -> None:
    """Return the heap's free pages to the system. Does nothing without glibc."""
    global _lowest
    if _malloc_trim is not None:
        _malloc_trim(0)
    _lowest = psutil.Process().memory_info().rss


def checkpoint_layer(layer: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
    """Call a layer with activation checkpointing, running `trim_heap` before the call and the recomputation."""

    def run(*args: Any, **kwargs: Any) -> Any:
        trim_heap()
        return layer(*args, **kwargs)

    return checkpoint(run, *args, use_reentrant=False, **kwargs)
