"""Keep freed heap pages while memory is ample, and return them to the system near the memory budget.

glibc reuses the gaps between long-lived tensors poorly. Without trimming, a checkpointed pass takes four times the
memory of its tensors. It also unmaps every freed block of over 32 MB, and faulting such blocks in again takes a third
of a batched evaluation.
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
AMPLE = 4 << 30  # unused bytes of the budget, from which large blocks are kept
LARGE_BLOCK = 512 << 20
DEFAULT_BLOCK = 32 << 20  # the largest that glibc keeps by itself
M_TRIM_THRESHOLD = -1
M_MMAP_THRESHOLD = -3

_malloc_trim = getattr(ctypes.CDLL(None), "malloc_trim", None)
_lowest = 0  # resident size since the last trim
_block = DEFAULT_BLOCK


def trim_heap() -> None:
    """Release free heap pages if resident memory exceeds `THRESHOLD` of the budget and has grown by `MIN_GROWTH`."""
    global _lowest
    resident = psutil.Process().memory_info().rss
    _lowest = min(_lowest, resident)
    _keep_blocks(LARGE_BLOCK if get_host_budget() - resident > AMPLE else DEFAULT_BLOCK)
    if resident > max(THRESHOLD * get_host_budget(), _lowest + MIN_GROWTH):
        release_free_pages()


def _keep_blocks(size: int) -> None:
    """Let glibc reuse freed blocks of up to `size` bytes."""
    global _block
    if size == _block or _malloc_trim is None:
        return
    library = ctypes.CDLL(None)
    library.mallopt(M_MMAP_THRESHOLD, size)
    library.mallopt(M_TRIM_THRESHOLD, 2 * size)
    _block = size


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
