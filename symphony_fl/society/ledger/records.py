"""The records of a log (appendix A): contributions, capabilities, endorsements, roles and key rotations.

A record is canonical msgpack, `[version, kind, ...]`. It has no signature of its own: the log's checkpoints sign all
records (`checkpoints.py`). It has no time either, since an author could name any; cosignatures show when a witness
saw it. Standalone statements, such as capabilities, are embedded with their signatures.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.identity.capabilities import CAPABILITIES_LIMIT
from symphony_fl.identity.did_key import did_from_public_key, public_key_from_did
from symphony_fl.identity.endorsements import (
    ENDORSEMENT_LIMIT,
    MAX_COUNT,
    check_digest,
    check_name,
    check_number,
)
from symphony_fl.identity.rotation import ROTATION_BYTES
from symphony_fl.identity.signatures import SENDER_HINT_BYTES
from symphony_fl.refusals import Malformed, Oversized

RECORD_LIMIT = CAPABILITIES_LIMIT + 32  # bytes
MAX_SKILLS = 64
MAX_MERGED = 256
ROLES = ("core", "compute", "requester", "reward", "partner")
"""The five roles of section 5.2."""

_VERSION = 1


@dataclass(frozen=True)
class Contribution:
    """An agent's work in one round of a run. Others confirm it by listing that round among those they merged.

    Attributes
    ----------
    run : digest of the run, 16 bytes.
    round : the agent's own.
    sent : bytes of the updates and task messages it sent, over all edges.
    adapter : digest of the adapter it had then, 16 bytes.
    rewards : (skill, mean reward in [0, 1], attempts), single precision.
    merged : (hint of the sender's key, its round) of every update merged since the last contribution.
    """

    run: bytes
    round: int
    sent: int
    adapter: bytes
    rewards: tuple[tuple[str, float, int], ...]
    merged: tuple[tuple[bytes, int], ...]

    def __post_init__(self) -> None:
        check_digest("run", self.run)
        check_number("round", self.round, 0, MAX_COUNT)
        check_number("sent", self.sent, 0, 1 << 62)
        check_digest("adapter", self.adapter)
        for skill, mean, count in _check_rows("rewards", self.rewards, 3, MAX_SKILLS):
            check_name("skill", skill)
            check_number("attempts", count, 1, MAX_COUNT)
            if type(mean) is not float or not 0 <= mean <= 1:
                raise ValueError(f"reward = {str(mean)[:40]}: must be a float from 0 to 1")
        for hint, round in _check_rows("merged", self.merged, 2, MAX_MERGED):
            check_number("round", round, 0, MAX_COUNT)
            if type(hint) is not bytes or len(hint) != SENDER_HINT_BYTES:
                raise ValueError(f"merged: a key hint must have {SENDER_HINT_BYTES} bytes")


@dataclass(frozen=True)
class CapabilityRecord:
    """The author's signed capability statement (`identity/capabilities.py`)."""

    statement: bytes

    def __post_init__(self) -> None:
        _check_bytes("statement", self.statement, CAPABILITIES_LIMIT)


@dataclass(frozen=True)
class EndorsementRecord:
    """The author's signed measurement of another agent (`identity/endorsements.py`)."""

    statement: bytes

    def __post_init__(self) -> None:
        _check_bytes("statement", self.statement, ENDORSEMENT_LIMIT)


@dataclass(frozen=True)
class RoleRecord:
    """The author grants a role to the did:key `subject`, or revokes it."""

    subject: str
    role: str
    granted: bool

    def __post_init__(self) -> None:
        public_key_from_did(self.subject)
        if self.role not in ROLES:
            raise ValueError(f"role = {str(self.role)[:40]!r}: must be one of {', '.join(ROLES)}")
        if type(self.granted) is not bool:
            raise ValueError("granted: must be true or false")


@dataclass(frozen=True)
class RotationRecord:
    """The author changed its key (`identity/rotation.py`): the new one signs the log from here on."""

    statement: bytes

    def __post_init__(self) -> None:
        _check_bytes("statement", self.statement, ROTATION_BYTES)


Record = Contribution | CapabilityRecord | EndorsementRecord | RoleRecord | RotationRecord

_KINDS: dict[str, type[Any]] = {
    "contribution": Contribution,
    "capabilities": CapabilityRecord,
    "endorsement": EndorsementRecord,
    "role": RoleRecord,
    "rotation": RotationRecord,
}
_NAMES = {kind: name for name, kind in _KINDS.items()}
_ROTATION = pack([_VERSION, "rotation", b""])[:-2]


def encode(record: Record) -> bytes:
    """Serialize a record."""
    if isinstance(record, RoleRecord):
        fields: list[object] = [public_key_from_did(record.subject), record.role, record.granted]
    else:
        fields = list(vars(record).values())
    return pack([_VERSION, _NAMES[type(record)], *fields])


def decode(data: bytes) -> Record:
    """Parse a record.

    Raises
    ------
    Oversized, WrongVersion, Malformed
        The bytes are not a record that this version can read.
    """
    if len(data) > RECORD_LIMIT:
        raise Oversized(f"a record has {len(data)} bytes; the limit is {RECORD_LIMIT}")
    _, *fields = unpack(data, "record", _VERSION)
    name = fields.pop(0) if fields else None
    kind = _KINDS.get(name) if isinstance(name, str) else None
    if kind is None:
        raise Malformed(f"unknown record kind {str(name)[:40]!r}")
    try:
        if kind is RoleRecord:
            fields[0] = did_from_public_key(fields[0])
        elif kind is Contribution:
            fields[4:] = [tuple(map(tuple, rows)) for rows in fields[4:]]
        record: Record = kind(*fields)
    except (TypeError, ValueError, IndexError) as error:
        raise Malformed(f"record of kind {name}: {error}") from None
    return record


def is_rotation(data: bytes) -> bool:
    """Return whether a record is a key rotation. Reads only its prefix, since replay tests every record."""
    return data.startswith(_ROTATION)


def _check_rows(field: str, rows: Any, width: int, limit: int) -> Any:
    """Return `rows`. Raises ValueError unless it is a tuple of at most `limit` rows of length `width`."""
    if type(rows) is not tuple or len(rows) > limit or any(len(row) != width for row in rows):
        raise ValueError(f"{field}: must be at most {limit} rows of {width}")
    return rows


def _check_bytes(field: str, value: Any, limit: int) -> None:
    """Raise ValueError, naming `field`, unless `value` is 1 to `limit` bytes."""
    if type(value) is not bytes or not 0 < len(value) <= limit:
        raise ValueError(f"{field}: must be 1 to {limit} bytes")
