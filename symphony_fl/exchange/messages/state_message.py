"""The shared state of `epidemic` <-> bytes, for an agent that joins a running network, and what others say of it.

    state = [version, head, total]       not signed: it counts where most agents vouch for its digest
    head  = [version, round, excluded, missing]
    vouch = a signed statement of [version, run, round, digest]

`total` is the sum of all updates, int64 [P], sorted by the weight of its bytes (all lowest ones first) and compressed
by zstandard. Nothing of a state is read before its digest holds, and nothing is allocated from a length that a peer
chose.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from functools import cached_property

import numpy as np

from symphony_fl.exchange.messages.envelope import compress, decompress
from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.identity.signatures import open_statement, seal_statement
from symphony_fl.refusals import Malformed, Oversized, WrongRun

VOUCH_BYTES = 256
DIGEST_BYTES = 32
_HEAD_BYTES = 1 << 20
_TOTAL = np.dtype("<i8")
_DOMAIN = b"symphony-fl/vouch/1\0"
_VERSION = 1


@dataclass(frozen=True)
class SharedState:
    """What all agents have in common as of a round.

    Attributes
    ----------
    round : all updates of rounds up to this one are in it, those after it are not
    excluded : (author, did:key, round) of who said two things of one round; see `clients/exchange/equivocation.py`
    missing : (author, round) of updates that may still come
    total : int64 [P], on the grid of `fixed_point.py`
    """

    round: int
    excluded: tuple[tuple[int, str, int], ...]
    missing: tuple[tuple[int, int], ...]
    total: np.ndarray

    @cached_property
    def head(self) -> bytes:
        """All but the total."""
        return pack(
            [_VERSION, self.round, [list(one) for one in self.excluded], [list(one) for one in self.missing]]
        )

    @cached_property
    def digest(self) -> bytes:
        """32 bytes over everything."""
        return _digest(self.head, _planes(self.total))

    def to_bytes(self) -> bytes:
        return pack([_VERSION, self.head, compress(_planes(self.total))])


def read_digest(data: bytes, size: int) -> tuple[bytes, bytes, bytes]:
    """(digest, head, total) of a state in a peer's message, for `read_state` once the digest is known to be right.

    Parameters
    ----------
    size : P

    Raises
    ------
    Refusal
        Oversized, WrongVersion, Malformed or Bomb.
    """
    most = _HEAD_BYTES + 2 * size * _TOTAL.itemsize
    if len(data) > most:
        raise Oversized(f"the state has {len(data)} bytes; the limit is {most}")
    fields = unpack(data, "state", _VERSION)
    if len(fields) != 3 or any(type(field) is not bytes for field in fields[1:]):
        raise Malformed("state: must contain a header and the summed updates")
    _, head, packed = fields
    total = decompress(memoryview(packed), size * _TOTAL.itemsize)
    return _digest(head, total), head, total


def read_state(head: bytes, total: bytes) -> SharedState:
    """The state behind bytes that most agents vouch for. Raises Malformed or WrongVersion."""
    try:
        _, round, excluded, missing = unpack(head, "state", _VERSION)
        found = SharedState(
            int(round),
            tuple((int(author), str(did), int(first)) for author, did, first in excluded),
            tuple((int(author), int(old)) for author, old in missing),
            np.frombuffer(total, np.uint8).reshape(_TOTAL.itemsize, -1).T.copy().view(_TOTAL)[:, 0],
        )
    except (TypeError, ValueError) as error:
        raise Malformed(f"state: {error}") from None
    return found


def seal_vouch(private_key: bytes, run: bytes, round: int, digest: bytes) -> bytes:
    """Say that the shared state of a run has that digest; `round`: the last one that is finished."""
    return seal_statement(_DOMAIN, private_key, [_VERSION, run, round, digest])


def open_vouch(data: bytes, run: bytes, round: int) -> tuple[str, bytes]:
    """(did:key of the author, digest) of what was said of this run after that round.

    Raises
    ------
    Refusal
        Oversized, Truncated, WrongVersion, Malformed, BadSignature, or WrongRun where it is of another run or round.
    """
    did, fields = open_statement(_DOMAIN, data, "vouch", _VERSION, VOUCH_BYTES)
    if len(fields) != 4 or type(fields[3]) is not bytes or len(fields[3]) != DIGEST_BYTES:
        raise Malformed("state confirmation: must name a run, a round and a digest")
    if fields[1:3] != [run, round]:
        raise WrongRun("the state confirmation is for another run or round")
    return did, fields[3]


def _planes(total: np.ndarray) -> bytes:
    """The lowest bytes of all entries, then the next ones: the highest are nearly all alike."""
    octets = np.ascontiguousarray(total, _TOTAL).view(np.uint8).reshape(-1, _TOTAL.itemsize)
    return octets.T.tobytes()


def _digest(head: bytes, total: bytes) -> bytes:
    return hashlib.sha256(hashlib.sha256(head).digest() + total).digest()
