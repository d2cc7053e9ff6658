"""Headers of the updates that interrupted runs of release 0.1 have not delivered yet."""

from __future__ import annotations

from typing import Any

from symphony_fl.identity.canonical import unpack

_VERSION_1 = b"\x9e\x01"  # an array of 14 fields, and the version


def unpack_header_fields(data: bytes, version: int) -> list[Any]:
    """Return the fields of a header of `version`, or of version 1, which lacks the last one."""
    return [*unpack(data, "header", 1), 0] if data[:2] == _VERSION_1 else unpack(data, "header", version)
