"""The global random generators, as a user's environment and tools see them."""

from __future__ import annotations

import inspect
import random
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any

import numpy as np


@contextmanager
def restore_generators() -> Iterator[None]:
    """Restore the global generators of `random` and NumPy after the block."""
    python_state = random.getstate()
    numpy_state = np.random.get_state()
    try:
        yield
    finally:
        random.setstate(python_state)
        np.random.set_state(numpy_state)


def call_seeded(call: Callable[[], Any], seed: int) -> Any:
    """Make a call with seeded generators. A coroutine starts later, and is seeded then."""
    _seed_generators(seed)
    result = call()
    return _await_seeded(result, seed) if inspect.isawaitable(result) else result


async def _await_seeded(result: Awaitable[Any], seed: int) -> Any:
    _seed_generators(seed)
    return await result


def _seed_generators(seed: int) -> None:
    random.seed(seed)
    np.random.seed(seed % 2**32)
