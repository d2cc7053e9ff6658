"""The messages between agents and registries. They are unsigned, because the connection authenticates the sender.

lookup      [version, number, skills, memory]             registered  [version, number of the lease]
found       [version, number, lease, ...]                 leases      [version, lease, ...]
held        [version, page, (agent, number), ...]         each pair as 8 bytes of a digest and 8 of the number

The `read_*` functions raise Oversized, Malformed or WrongVersion for an invalid message.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from symphony_fl import refusals
from symphony_fl.identity.canonical import pack, unpack

MAX_FOUND = 32  # maximum leases per message
MESSAGE_LIMIT = 1 << 20  # bytes
PAIR_BYTES = 16
_VERSION = 1


def pack_message(*fields: object) -> bytes:
    """Serialize a message's fields, without its kind."""
    return pack([_VERSION, *fields])


def read_lookup(data: bytes) -> tuple[int, tuple[str, ...], int]:
    """Parse a lookup into (number, skills, minimum memory in MiB)."""
    fields = _parse_fields(data, "lookup", (int, list, int))
    lookup_id, skills, memory = fields
    if len(skills) > 8 or not all(type(skill) is str and len(skill) <= 64 for skill in skills):
        raise refusals.Malformed("lookup: must name at most 8 skills, at most 64 characters each")
    return lookup_id, tuple(skills), memory


def read_registered(data: bytes) -> int:
    """Parse a confirmation into the number of the accepted lease."""
    return int(_parse_fields(data, "registered", (int,))[0])


def read_found(data: bytes) -> tuple[int, list[bytes]]:
    """Parse a lookup's reply into (lookup number, unverified leases)."""
    lookup_id, *leases = _parse_fields(data, "found", (int,), bytes, MAX_FOUND)
    return lookup_id, leases


def read_leases(data: bytes) -> list[bytes]:
    """Parse a list of unverified leases."""
    return _parse_fields(data, "leases", (), bytes, MAX_FOUND)


def read_held(data: bytes) -> tuple[int, set[bytes]]:
    """Parse a registry's summary of one partition of its leases into (partition index, lease fingerprints)."""
    page, pairs = _parse_fields(data, "held", (int, bytes))
    if len(pairs) % PAIR_BYTES:
        raise refusals.Malformed(f"held: {len(pairs)} bytes, must be a multiple of {PAIR_BYTES}")
    return page, {pairs[start : start + PAIR_BYTES] for start in range(0, len(pairs), PAIR_BYTES)}


def _parse_fields(
    data: bytes, kind: str, first: Sequence[type], rest: type | None = None, most: int = 0
) -> list[Any]:
    """Return the fields after the version: first the types in `first`, then at most `most` of type `rest`."""
    if len(data) > MESSAGE_LIMIT:
        raise refusals.Oversized(f"{kind} has {len(data)} bytes; the limit is {MESSAGE_LIMIT}")
    fields = unpack(data, kind, _VERSION)[1:]
    extra = len(fields) - len(first)
    if not 0 <= extra <= most:
        raise refusals.Malformed(f"{kind}: unexpected number of fields ({len(fields)})")
    if [type(field) for field in fields] != [*first, *[rest] * extra]:
        raise refusals.Malformed(f"{kind}: a field has the wrong type")
    return fields
