"""How ledgers travel: messages between neighbours, and files that anyone can check. Canonical msgpack, bounded.

    message = mark (4 bytes) | [version, holdings, parts, cosignatures, disputes, forks]
    file    = mark (4 bytes) | [version, [copy of a log, ...]]

Neither is signed: all that matters in them carries its author's signature. Only what a neighbour says that it holds is
taken at its word, and decides no more than what is sent to it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar

from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.identity.did_key import did_from_public_key, public_key_from_did
from symphony_fl.identity.endorsements import TIME_LIMIT, check_number
from symphony_fl.identity.signatures import SENDER_HINT_BYTES, SIGNATURE_BYTES
from symphony_fl.refusals import Malformed, Oversized
from symphony_fl.society.ledger.checkpoints import Checkpoint, Cosignature
from symphony_fl.society.ledger.history import Fork
from symphony_fl.society.ledger.merkle import HASH_BYTES
from symphony_fl.society.ledger.records import RECORD_LIMIT

MARK = b"SFLG"
"""The first bytes of a ledger message. As the length of an envelope's header they would be out of range."""
FILE_MARK = b"SFLX"
MESSAGE_LIMIT = 1 << 20  # bytes
FILE_LIMIT = 1 << 30
ROOT_HINT_BYTES = 16
MAX_SIZE = 1 << 40  # records of a log
MAX_LISTED = 1024  # entries of each list of a message
MAX_FORKS = 8  # proofs of forks in a message, and as many disputes: checking one reads a log

_VERSION = 1
_T = TypeVar("_T")


@dataclass(frozen=True)
class Holding:
    """What a neighbour has of a log: hint of the key that names it, records, first bytes of the root, whether it knows
    of a fork."""

    log: bytes
    size: int
    root: bytes
    forked: bool


@dataclass(frozen=True)
class Part:
    """Records of a log from `start` on, up to a checkpoint."""

    start: int
    records: tuple[bytes, ...]
    checkpoint: Checkpoint


@dataclass(frozen=True)
class Dispute:
    """The receiver's copy of a log had another root at `size` than the log that leads to this checkpoint."""

    size: int
    checkpoint: Checkpoint
    nodes: tuple[bytes, ...]


@dataclass(frozen=True)
class Message:
    """What one neighbour tells another."""

    holdings: tuple[Holding, ...] = ()
    parts: tuple[Part, ...] = ()
    cosignatures: tuple[Cosignature, ...] = ()
    disputes: tuple[Dispute, ...] = ()
    forks: tuple[Fork, ...] = ()


def is_ledger_message(data: bytes) -> bool:
    """Whether these bytes claim to be a ledger message."""
    return data.startswith(MARK)


def pack_message(message: Message) -> bytes:
    """The bytes of a message."""
    return MARK + pack(
        [
            _VERSION,
            [[one.log, one.size, one.root, one.forked] for one in message.holdings],
            [[one.start, list(one.records), _checkpoint(one.checkpoint)] for one in message.parts],
            [cosignature_fields(one) for one in message.cosignatures],
            [[one.size, _checkpoint(one.checkpoint), list(one.nodes)] for one in message.disputes],
            [_fork(one) for one in message.forks],
        ]
    )


def unpack_message(data: bytes) -> Message:
    """The message behind bytes. Nothing in it is verified yet. Raises Oversized, WrongVersion or Malformed."""
    if len(data) > MESSAGE_LIMIT:
        raise Oversized(f"the ledger message has {len(data)} bytes; the limit is {MESSAGE_LIMIT}")
    if not is_ledger_message(data):
        raise Malformed("not a ledger message: wrong magic bytes")
    fields = unpack(data[len(MARK) :], "ledger message", _VERSION)

    def read() -> Message:
        _, holdings, parts, cosignatures, disputes, forks = fields
        return Message(
            _each(holdings, _read_holding),
            _each(parts, _read_part),
            _each(cosignatures, read_cosignature),
            _each(disputes, _read_dispute, MAX_FORKS),
            _each(forks, _read_fork, MAX_FORKS),
        )

    return checked("ledger message", read)


def pack_fork(fork: Fork) -> bytes:
    """The bytes of a proof, to be kept."""
    return pack([_VERSION, _fork(fork)])


def unpack_fork(data: bytes) -> Fork:
    """What `pack_fork` was given. Raises WrongVersion or Malformed."""
    fields = unpack(data, "proof of a fork", _VERSION)
    return checked("proof of a fork", lambda: _read_fork(fields[1]))


def pack_holdings(holdings: Sequence[Holding]) -> bytes:
    """What a neighbour holds, to be kept."""
    return pack_message(Message(tuple(holdings)))


def checkpoint_fields(one: Checkpoint) -> list[object]:
    """A checkpoint without its log's name."""
    return [one.size, one.root, one.signature]


def read_checkpoint(log: str, row: Any) -> Checkpoint:
    """What `checkpoint_fields` was given. Raises ValueError or TypeError."""
    size, root, signature = row
    check_number("size", size, 0, MAX_SIZE)
    return Checkpoint(log, size, _bytes(root, HASH_BYTES), _bytes(signature, SIGNATURE_BYTES))


def cosignature_fields(one: Cosignature) -> list[object]:
    """A cosignature as it travels."""
    keys = public_key_from_did(one.log), public_key_from_did(one.witness)
    return [*keys, one.size, one.root, one.time, one.signature]


def read_cosignature(row: Any) -> Cosignature:
    """What `cosignature_fields` was given. Raises ValueError or TypeError."""
    log, witness, size, root, time, signature = row
    check_number("size", size, 0, MAX_SIZE)
    check_number("time", time, 0, TIME_LIMIT)
    names = did_from_public_key(log), did_from_public_key(witness)
    return Cosignature(
        names[0], size, _bytes(root, HASH_BYTES), names[1], time, _bytes(signature, SIGNATURE_BYTES)
    )


def checked(what: str, read: Callable[[], _T]) -> _T:
    """The result of reading unpacked fields; Malformed where they are not as they should be."""
    try:
        return read()
    except (TypeError, ValueError, IndexError) as error:
        raise Malformed(f"{what}: {error}") from None


def _checkpoint(one: Checkpoint) -> list[object]:
    return [public_key_from_did(one.log), *checkpoint_fields(one)]


def _read_checkpoint(row: Any) -> Checkpoint:
    log, *fields = row
    return read_checkpoint(did_from_public_key(log), fields)


def _fork(fork: Fork) -> list[object]:
    return [_checkpoint(fork.earlier), _checkpoint(fork.later), list(fork.nodes)]


def _read_fork(row: Any) -> Fork:
    earlier, later, nodes = row
    return Fork(_read_checkpoint(earlier), _read_checkpoint(later), _each(nodes, _read_node))


def _read_holding(row: Any) -> Holding:
    log, size, root, forked = row
    check_number("size", size, 0, MAX_SIZE)
    if type(forked) is not bool:
        raise ValueError("forked: must be true or false")
    return Holding(_bytes(log, SENDER_HINT_BYTES), size, _bytes(root, ROOT_HINT_BYTES), forked)


def _read_part(row: Any) -> Part:
    start, records, checkpoint = row
    check_number("start", start, 0, MAX_SIZE)
    if not isinstance(records, list):
        raise ValueError("records: must be a list")
    for data in records:
        if type(data) is not bytes or len(data) > RECORD_LIMIT:
            raise ValueError(f"a record must be at most {RECORD_LIMIT} bytes")
    found = _read_checkpoint(checkpoint)
    if start + len(records) != found.size:
        raise ValueError("records do not end at their checkpoint")
    return Part(start, tuple(records), found)


def _read_dispute(row: Any) -> Dispute:
    size, checkpoint, nodes = row
    check_number("size", size, 1, MAX_SIZE)
    return Dispute(size, _read_checkpoint(checkpoint), _each(nodes, _read_node))


def _read_node(value: Any) -> bytes:
    return _bytes(value, HASH_BYTES)


def _each(rows: Any, read: Callable[[Any], _T], most: int = MAX_LISTED) -> tuple[_T, ...]:
    if not isinstance(rows, list) or len(rows) > most:
        raise ValueError(f"must be a list of at most {most}")
    return tuple(map(read, rows))


def _bytes(value: Any, length: int) -> bytes:
    if type(value) is not bytes or len(value) != length:
        raise ValueError(f"must be {length} bytes")
    return value
