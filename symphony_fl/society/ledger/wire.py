"""The wire formats of ledger messages and exported files, in size-limited canonical msgpack.

    message = mark (4 bytes) | [version, holdings, parts, cosignatures, disputes, forks]
    file    = mark (4 bytes) | [version, [copy of a log, ...]]

Neither is signed, because their contents carry their authors' signatures. Only a neighbour's holdings are taken on
trust, and they affect only the records sent to that neighbour.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any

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
"""The magic bytes of a ledger message. Read as an envelope's header length, they are out of range."""
FILE_MARK = b"SFLX"
MESSAGE_LIMIT = 1 << 20  # bytes
FILE_LIMIT = 1 << 30
ROOT_HINT_BYTES = 16
MAX_SIZE = 1 << 40  # records of a log
MAX_LISTED = 1024  # maximum length of each list in a message
MAX_FORKS = 8  # proofs of forks in a message, and as many disputes: checking one reads a log

_VERSION = 1


@dataclass(frozen=True)
class Holding:
    """A neighbour's state of a log: its key's hint, its size, a prefix of its root, and whether a fork is known."""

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
    """A consistency proof for a receiver whose copy of a log has a different root at `size`."""

    size: int
    checkpoint: Checkpoint
    nodes: tuple[bytes, ...]


@dataclass(frozen=True)
class Message:
    """A ledger message between neighbours."""

    holdings: tuple[Holding, ...] = ()
    parts: tuple[Part, ...] = ()
    cosignatures: tuple[Cosignature, ...] = ()
    disputes: tuple[Dispute, ...] = ()
    forks: tuple[Fork, ...] = ()


def is_ledger_message(data: bytes) -> bool:
    """Return whether unverified bytes are marked as a ledger message."""
    return data.startswith(MARK)


def pack_message(message: Message) -> bytes:
    """Serialize a message."""
    return MARK + pack(
        [
            _VERSION,
            [[one.log, one.size, one.root, one.forked] for one in message.holdings],
            [[one.start, list(one.records), _encode_checkpoint(one.checkpoint)] for one in message.parts],
            [cosignature_fields(one) for one in message.cosignatures],
            [[one.size, _encode_checkpoint(one.checkpoint), list(one.nodes)] for one in message.disputes],
            [_encode_fork(one) for one in message.forks],
        ]
    )


def unpack_message(data: bytes) -> Message:
    """Parse a message without verifying its signatures. Raises Oversized, WrongVersion or Malformed."""
    if len(data) > MESSAGE_LIMIT:
        raise Oversized(f"the ledger message has {len(data)} bytes; the limit is {MESSAGE_LIMIT}")
    if not is_ledger_message(data):
        raise Malformed("not a ledger message: wrong magic bytes")
    fields = unpack(data[len(MARK) :], "ledger message", _VERSION)

    def read() -> Message:
        _, holdings, parts, cosignatures, disputes, forks = fields
        return Message(
            _read_list(holdings, _read_holding),
            _read_list(parts, _read_part),
            _read_list(cosignatures, read_cosignature),
            _read_list(disputes, _read_dispute, MAX_FORKS),
            _read_list(forks, _read_fork, MAX_FORKS),
        )

    return checked("ledger message", read)


def pack_fork(fork: Fork) -> bytes:
    """Serialize a proof of a fork for storage."""
    return pack([_VERSION, _encode_fork(fork)])


def unpack_fork(data: bytes) -> Fork:
    """Parse the output of `pack_fork`. Raises WrongVersion or Malformed."""
    fields = unpack(data, "proof of a fork", _VERSION)
    return checked("proof of a fork", lambda: _read_fork(fields[1]))


def pack_holdings(holdings: Sequence[Holding]) -> bytes:
    """Serialize a neighbour's log sizes and roots for storage, as a message that `unpack_message` reads."""
    return pack_message(Message(tuple(holdings)))


def checkpoint_fields(one: Checkpoint) -> list[object]:
    """Return a checkpoint's wire fields, without its log's name."""
    return [one.size, one.root, one.signature]


def read_checkpoint(log: str, row: Any) -> Checkpoint:
    """Parse the output of `checkpoint_fields`. Raises ValueError or TypeError."""
    size, root, signature = row
    check_number("size", size, 0, MAX_SIZE)
    return Checkpoint(log, size, _check_bytes(root, HASH_BYTES), _check_bytes(signature, SIGNATURE_BYTES))


def cosignature_fields(one: Cosignature) -> list[object]:
    """Return a cosignature's wire fields."""
    keys = public_key_from_did(one.log), public_key_from_did(one.witness)
    return [*keys, one.size, one.root, one.time, one.signature]


def read_cosignature(row: Any) -> Cosignature:
    """Parse the output of `cosignature_fields`. Raises ValueError or TypeError."""
    log, witness, size, root, time, signature = row
    check_number("size", size, 0, MAX_SIZE)
    check_number("time", time, 0, TIME_LIMIT)
    names = did_from_public_key(log), did_from_public_key(witness)
    return Cosignature(
        names[0],
        size,
        _check_bytes(root, HASH_BYTES),
        names[1],
        time,
        _check_bytes(signature, SIGNATURE_BYTES),
    )


def checked[T](what: str, read: Callable[[], T]) -> T:
    """Call `read` and return its result, converting parsing errors to Malformed."""
    try:
        return read()
    except (TypeError, ValueError, IndexError) as error:
        raise Malformed(f"{what}: {error}") from None


def _encode_checkpoint(checkpoint: Checkpoint) -> list[object]:
    """Return a checkpoint's wire fields: the log's public key, size, root and signature."""
    return [public_key_from_did(checkpoint.log), *checkpoint_fields(checkpoint)]


def _read_checkpoint(row: Any) -> Checkpoint:
    """Parse the output of `_encode_checkpoint`, without verifying it. Raises ValueError or TypeError."""
    log, *fields = row
    return read_checkpoint(did_from_public_key(log), fields)


def _encode_fork(fork: Fork) -> list[object]:
    """Return a fork proof as the msgpack row [earlier checkpoint, later checkpoint, consistency proof]."""
    return [_encode_checkpoint(fork.earlier), _encode_checkpoint(fork.later), list(fork.nodes)]


def _read_fork(row: Any) -> Fork:
    """Parse a row of `_encode_fork`, without verifying the proof. Raises ValueError or TypeError if it is malformed."""
    earlier, later, nodes = row
    return Fork(_read_checkpoint(earlier), _read_checkpoint(later), _read_list(nodes, _read_node))


def _read_holding(row: Any) -> Holding:
    """Parse a neighbour's state of one log: [key hint, size, root prefix, forked]. Raises ValueError or TypeError."""
    log, size, root, forked = row
    check_number("size", size, 0, MAX_SIZE)
    if type(forked) is not bool:
        raise ValueError("forked: must be true or false")
    return Holding(_check_bytes(log, SENDER_HINT_BYTES), size, _check_bytes(root, ROOT_HINT_BYTES), forked)


def _read_part(row: Any) -> Part:
    """Parse [start, records, checkpoint]. Raises ValueError unless the records are valid and end at the checkpoint."""
    start, records, checkpoint = row
    check_number("start", start, 0, MAX_SIZE)
    if not isinstance(records, list):
        raise ValueError("records: must be a list")
    for data in records:
        if type(data) is not bytes or len(data) > RECORD_LIMIT:
            raise ValueError(f"a record must be at most {RECORD_LIMIT} bytes")
    end = _read_checkpoint(checkpoint)
    if start + len(records) != end.size:
        raise ValueError("records do not end at their checkpoint")
    return Part(start, tuple(records), end)


def _read_dispute(row: Any) -> Dispute:
    """Parse [size, checkpoint, consistency proof], without verifying it. Raises ValueError or TypeError."""
    size, checkpoint, nodes = row
    check_number("size", size, 1, MAX_SIZE)
    return Dispute(size, _read_checkpoint(checkpoint), _read_list(nodes, _read_node))


def _read_node(value: Any) -> bytes:
    """Return a Merkle node's hash. Raises ValueError unless it has `HASH_BYTES` bytes."""
    return _check_bytes(value, HASH_BYTES)


def _read_list[T](rows: Any, read: Callable[[Any], T], most: int = MAX_LISTED) -> tuple[T, ...]:
    """Parse each row with `read`. Raises ValueError unless `rows` is a list of at most `most`."""
    if not isinstance(rows, list) or len(rows) > most:
        raise ValueError(f"must be a list of at most {most}")
    return tuple(map(read, rows))


def _check_bytes(value: Any, length: int) -> bytes:
    """Return `value` if it is exactly `length` bytes, else raise ValueError."""
    if type(value) is not bytes or len(value) != length:
        raise ValueError(f"must be {length} bytes")
    return value
