"""Deliveries: one round's messages, sent directly to a neighbour (`exchange.transport=iroh`).

    delivery = "SFD1" | run (16 bytes) | round (u32) | length of the body (u32), big-endian | body

The body is a bundle (`bundle.py`) of envelopes and task messages, or of one sealed box, labelled 0, 1, 2, ... It does
not name its sender: the connection is authenticated with the sender's key. The receiver answers `ACCEPTED`, or closes
the connection with the name of a validation error. "SFD1" names the version.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from dataclasses import dataclass

from symphony_fl import refusals
from symphony_fl.exchange.flat import DIGEST_BYTES
from symphony_fl.exchange.messages.bundle import pack_bundle, unpack_bundle

MAGIC = b"SFD1"
ACCEPTED = b"accepted"
DELIVERY_LIMIT = 256 << 20  # maximum body size in bytes, equal to the mailbox's limit per envelope
MAX_PIECES = 4096
_HEAD = struct.Struct(f">{len(MAGIC)}s{DIGEST_BYTES}sII")
HEAD_BYTES = _HEAD.size


@dataclass(frozen=True)
class Head:
    """A delivery's header: the run's digest, the sender's round and the body size in bytes."""

    run: bytes
    round: int
    size: int


def pack_direct_message(run: bytes, round: int, pieces: Sequence[bytes]) -> bytes:
    """Serialize a delivery's header and body.

    Parameters
    ----------
    run : 16-byte digest of the run.
    round : the sender's round, from 1.
    pieces : at most 4096 messages, in outbox order.

    Raises
    ------
    ValueError
        An argument is out of range, or the body exceeds DELIVERY_LIMIT.
    """
    if len(run) != DIGEST_BYTES or not 1 <= round < 1 << 32 or not 1 <= len(pieces) <= MAX_PIECES:
        raise ValueError(
            f"delivery: the run digest ({len(run)} bytes), "
            f"round ({round}) or message count ({len(pieces)}) is out of range"
        )
    body = pack_bundle({str(index): message for index, message in enumerate(pieces)})
    if len(body) > DELIVERY_LIMIT:
        raise ValueError(f"delivery: the body has {len(body)} bytes; the limit is {DELIVERY_LIMIT}")
    return _HEAD.pack(MAGIC, run, round, len(body)) + body


def read_head(data: bytes, run: bytes, last_round: int) -> Head:
    """Parse and validate a delivery's header, before the body is read.

    Parameters
    ----------
    data : the first HEAD_BYTES bytes.
    run : the digest of the receiver's run.
    last_round : the highest round that an agent can reach.

    Raises
    ------
    Truncated, WrongVersion, WrongRun, FromTheFuture, Oversized
        The corresponding check failed.
    Malformed
        The round or the body size is 0.
    """
    if len(data) != HEAD_BYTES:
        raise refusals.Truncated(f"the header has {len(data)} bytes, expected {HEAD_BYTES}")
    magic, peer_run, round, size = _HEAD.unpack(data)
    if magic != MAGIC:
        raise refusals.WrongVersion(f"the magic bytes are {magic!r}, expected {MAGIC!r}")
    if peer_run != run:
        raise refusals.WrongRun("the message belongs to another run")
    if round > last_round:
        raise refusals.FromTheFuture(f"round {round} is after the run's last round, {last_round}")
    if not round or not size:
        raise refusals.Malformed(f"the round ({round}) and the body size ({size}) must be positive")
    if size > DELIVERY_LIMIT:
        raise refusals.Oversized(f"the body has {size} bytes; the limit is {DELIVERY_LIMIT}")
    return Head(peer_run, round, size)


def read_body(data: bytes) -> list[bytes]:
    """Return a body's unverified messages in the sender's order.

    `data` is the output of `pack_direct_message` after its first `HEAD_BYTES` bytes.

    Raises
    ------
    Oversized, Truncated, Malformed
        The body is not a bundle of at most 4096 messages labelled 0, 1, 2, ...
    """
    messages = unpack_bundle(data, MAX_PIECES)
    if not messages or list(messages) != [str(index) for index in range(len(messages))]:
        raise refusals.Malformed("the messages in a delivery must be labelled 0, 1, 2, ...")
    return list(messages.values())
