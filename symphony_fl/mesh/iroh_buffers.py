"""A block copy for iroh's Python binding, whose generated code fills its buffers one byte at a time."""

from __future__ import annotations

import ctypes
import inspect
import sys
from contextlib import suppress
from typing import Any

_BYTE_COPY = "self.rbuf.data[self.rbuf.len + i] = byte"


def install_block_copy() -> None:
    """Replace the byte loop of the imported binding. A release with other code is left unchanged."""
    with suppress(KeyError, AttributeError, OSError, TypeError):
        builder = sys.modules["iroh.iroh_ffi"]._UniffiRustBufferBuilder  # noqa: SLF001
        source = inspect.getsource(builder.write)
        if _BYTE_COPY in source and "self._reserve(len(value))" in source:
            builder.write = _write_block


def _write_block(builder: Any, value: bytes) -> None:
    """Append `value` to a buffer. Reserving may move the buffer, so its address is read afterwards."""
    data = bytes(value)
    with builder._reserve(len(data)):  # noqa: SLF001
        ctypes.memmove(ctypes.addressof(builder.rbuf.data.contents) + builder.rbuf.len, data, len(data))
