"""Canonical msgpack, the encoding of all signed data, with a parser that is safe on untrusted input.

A message is an array that starts with its format's version. Each value has exactly one encoding, so signed data is
not malleable. Floats have single precision.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import msgpack

from symphony_fl.refusals import Malformed, WrongVersion

_BUFFER = 4096  # initial buffer size; msgpack would allocate 256 KiB for a 65-byte header


def pack(fields: Sequence[object]) -> bytes:
    """Serialize fields to canonical bytes."""
    packer = msgpack.Packer(use_single_float=True, use_bin_type=True, buf_size=_BUFFER)
    return bytes(packer.pack(fields))


def unpack(data: bytes, what: str, version: int) -> list[Any]:
    """Parse canonical bytes into an array that starts with `version`. The second argument names the data in errors.

    Memory is bounded by a multiple of the input size.

    Raises
    ------
    WrongVersion
        It announces another version.
    Malformed
        The bytes are not canonical output of `pack`.
    """
    try:
        fields = msgpack.unpackb(data, raw=False, use_list=True, max_map_len=0, max_ext_len=0)
        canonical = isinstance(fields, list) and pack(fields) == data
    except (ValueError, TypeError, OverflowError, RecursionError, msgpack.UnpackException) as error:
        raise Malformed(f"{what}: {type(error).__name__}") from None
    if not isinstance(fields, list) or not fields:
        raise Malformed(f"{what}: not an array")
    if type(fields[0]) is not int or fields[0] != version:
        raise WrongVersion(f"{what} has version {str(fields[0])[:20]}, expected {version}")
    if not canonical:
        raise Malformed(f"{what}: not in canonical form")
    return fields
