"""The wire formats of `epidemic`'s shared state, sent to late joiners, and of other agents' confirmations of it.

    state = [version, head, total]       not signed: accepted if most agents vouch for its digest
    head  = [version, round, excluded, missing]
    vouch = a signed statement of [version, run, round, digest]

`total` is the sum of all updates, int64 [P], split into byte planes (least significant first) and compressed by
zstandard. A state is parsed only after its digest is confirmed, and nothing is allocated from a length that a peer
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
    """The state that all agents share after a round.

    Attributes
    ----------
    round : the last round whose updates are included
    excluded : (author, did:key, round) of each equivocating agent; see `clients/exchange/equivocation.py`
    missing : (author, round) of updates that may still come
    total : int64 [P], on the grid of `fixed_point.py`
    """

    round: int
    excluded: tuple[tuple[int, str, int], ...]
    missing: tuple[tuple[int, int], ...]
    total: np.ndarray

    @cached_property
    def head(self) -> bytes:
        """The serialized fields other than `total`."""
        return pack(
            [_VERSION, self.round, [list(one) for one in self.excluded], [list(one) for one in self.missing]]
        )

    @cached_property
    def digest(self) -> bytes:
        """A 32-byte digest of all fields."""
        return _hash_state(self.head, _split_planes(self.total))

    def to_bytes(self) -> bytes:
        """Serialize the state for `read_digest`, compressed and unsigned."""
        return pack([_VERSION, self.head, compress(_split_planes(self.total))])


def read_digest(data: bytes, size: int) -> tuple[bytes, bytes, bytes]:
    """Decompress a peer's serialized state, and return (its computed digest, header bytes, bytes of the update sum).

    Pass the last two to `read_state` once other agents have confirmed the digest.

    Parameters
    ----------
    data : the output of `SharedState.to_bytes`.
    size : the number of parameters, P.

    Raises
    ------
    Oversized, WrongVersion, Malformed, Bomb
        The corresponding check failed.
    """
    max_bytes = _HEAD_BYTES + 2 * size * _TOTAL.itemsize
    if len(data) > max_bytes:
        raise Oversized(f"the state has {len(data)} bytes; the limit is {max_bytes}")
    fields = unpack(data, "state", _VERSION)
    if len(fields) != 3 or any(type(field) is not bytes for field in fields[1:]):
        raise Malformed("state: must contain a header and the summed updates")
    _, head, packed = fields
    total = decompress(memoryview(packed), size * _TOTAL.itemsize)
    return _hash_state(head, total), head, total


def read_state(head: bytes, total: bytes) -> SharedState:
    """Parse the header and sum from `read_digest`, whose digest the caller must have confirmed.

    Raises Malformed or WrongVersion.
    """
    try:
        _, round, excluded, missing = unpack(head, "state", _VERSION)
        state = SharedState(
            int(round),
            tuple((int(author), str(did), int(first)) for author, did, first in excluded),
            tuple((int(author), int(old)) for author, old in missing),
            np.frombuffer(total, np.uint8).reshape(_TOTAL.itemsize, -1).T.copy().view(_TOTAL)[:, 0],
        )
    except (TypeError, ValueError) as error:
        raise Malformed(f"state: {error}") from None
    return state


def seal_vouch(private_key: bytes, run: bytes, round: int, digest: bytes) -> bytes:
    """Sign a confirmation that a run's shared state has `digest` after the completed `round`.

    `run` is the run's digest, and `digest` is `SharedState.digest`.
    """
    return seal_statement(_DOMAIN, private_key, [_VERSION, run, round, digest])


def open_vouch(data: bytes, run: bytes, round: int) -> tuple[str, bytes]:
    """Verify a `seal_vouch` confirmation for this run and round, and return (author's did:key, state digest).

    `run` is the run's digest.

    Raises
    ------
    Oversized, Truncated, WrongVersion, Malformed, BadSignature
        The corresponding check failed.
    WrongRun
        The confirmation is for another run or round.
    """
    did, fields = open_statement(_DOMAIN, data, "vouch", _VERSION, VOUCH_BYTES)
    if len(fields) != 4 or type(fields[3]) is not bytes or len(fields[3]) != DIGEST_BYTES:
        raise Malformed("state confirmation: must name a run, a round and a digest")
    if fields[1:3] != [run, round]:
        raise WrongRun("the state confirmation is for another run or round")
    return did, fields[3]


def _split_planes(total: np.ndarray) -> bytes:
    """Group bytes by significance, lowest first. The high bytes are nearly all equal and compress well."""
    octets = np.ascontiguousarray(total, _TOTAL).view(np.uint8).reshape(-1, _TOTAL.itemsize)
    return octets.T.tobytes()


def _hash_state(head: bytes, total: bytes) -> bytes:
    """Return a shared state's 32-byte digest, SHA-256(SHA-256(head) + total), from its two serialized parts."""
    return hashlib.sha256(hashlib.sha256(head).digest() + total).digest()
