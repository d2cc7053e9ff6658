"""What agents and registries tell each other, beside leases. Not signed: the connection says who speaks.

lookup      [version, number, skills, memory]             registered  [version, number of the lease]
found       [version, number, lease, ...]                 leases      [version, lease, ...]
held        [version, page, (agent, number), ...]         each pair as 8 bytes of a digest and 8 of the number
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from symphony_fl import refusals
from symphony_fl.identity.canonical import pack, unpack

MAX_FOUND = 32  # leases of an answer
MESSAGE_LIMIT = 1 << 20  # bytes
PAIR_BYTES = 16
_VERSION = 1


def pack_message(*fields: object) -> bytes:
    """The message without its kind."""
    return pack([_VERSION, *fields])


def read_lookup(data: bytes) -> tuple[int, tuple[str, ...], int]:
    """(number, skills, least memory in MiB). Raises Refusal."""
    fields = _fields(data, "lookup", (int, list, int))
    number, skills, memory = fields
    if len(skills) > 8 or not all(type(skill) is str and len(skill) <= 64 for skill in skills):
        raise refusals.Malformed("lookup: must name at most 8 skills, at most 64 characters each")
    return number, tuple(skills), memory


def read_registered(data: bytes) -> int:
    """The number of the lease that a registry has taken. Raises Refusal."""
    return int(_fields(data, "registered", (int,))[0])


def read_found(data: bytes) -> tuple[int, list[bytes]]:
    """(number of the lookup, leases, unopened). Raises Refusal."""
    number, *leases = _fields(data, "found", (int,), bytes, MAX_FOUND)
    return number, leases


def read_leases(data: bytes) -> list[bytes]:
    """Leases, unopened. Raises Refusal."""
    return _fields(data, "leases", (), bytes, MAX_FOUND)


def read_held(data: bytes) -> tuple[int, set[bytes]]:
    """(page, pairs). Raises Refusal."""
    page, pairs = _fields(data, "held", (int, bytes))
    if len(pairs) % PAIR_BYTES:
        raise refusals.Malformed(f"held: {len(pairs)} bytes, must be a multiple of {PAIR_BYTES}")
    return page, {pairs[start : start + PAIR_BYTES] for start in range(0, len(pairs), PAIR_BYTES)}


def _fields(
    data: bytes, what: str, first: Sequence[type], rest: type | None = None, most: int = 0
) -> list[Any]:
    """The fields after the version, of those types; `rest` of all that follow, at most `most`."""
    if len(data) > MESSAGE_LIMIT:
        raise refusals.Oversized(f"{what} has {len(data)} bytes; the limit is {MESSAGE_LIMIT}")
    fields = unpack(data, what, _VERSION)[1:]
    extra = len(fields) - len(first)
    if not 0 <= extra <= most:
        raise refusals.Malformed(f"{what}: unexpected number of fields ({len(fields)})")
    if [type(field) for field in fields] != [*first, *[rest] * extra]:
        raise refusals.Malformed(f"{what}: a field has the wrong type")
    return fields
