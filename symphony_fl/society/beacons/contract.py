"""The signed messages that follow a beacon: a bid, an award and an answer.

The roles are those of the contract net protocol (Smith, "The Contract Net Protocol", IEEE Transactions on Computers
1980): task announcement, bid, award, result. These three are sent directly between the two agents.

    bid    = [version, beacon, confidence, match, load, seconds, cost]
    award  = [version, beacon, key of the provider, payload]
    answer = [version, award, done, adapter, payload]

`beacon` and `award` are digests of the statements referred to, so an answer proves which task it belongs to.

    progress = [version, award, payload]

A provider sends progress while it works. It is not signed: only the connection identifies its sender.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from symphony_fl import refusals
from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.identity.did_key import did_from_public_key, public_key_from_did
from symphony_fl.identity.signatures import open_statement, seal_statement

DIGEST_BYTES = 16
BID_LIMIT = 256  # bytes
PAYLOAD_LIMIT = 1 << 20  # bytes of a task or of its answer
MAX_SECONDS = 24 * 3600.0
MAX_COST = 1e6
_OVERHEAD = 256  # maximum bytes of an award or answer besides its payload
_VERSION = 1
_BID, _AWARD, _ANSWER = (f"symphony-fl/{name}/1\0".encode() for name in ("bid", "award", "answer"))


@dataclass(frozen=True)
class Terms:
    """An agent's self-reported terms for solving a task.

    Attributes
    ----------
    confidence : probability that the answer will be right, calibrated against outcomes.
    match : similarity of the requirements and the agent's skills, 0..1.
    load : share of the agent's time that is in use, 0..1.
    seconds : the estimated time until the answer.
    cost : the price, in a unit that the network agrees on, 0..10^6.
    """

    confidence: float
    match: float
    load: float
    seconds: float
    cost: float

    def __post_init__(self) -> None:
        bounds = (1.0, 1.0, 1.0, MAX_SECONDS, MAX_COST)
        for (name, value), limit in zip(vars(self).items(), bounds, strict=True):
            if type(value) is not float or not 0 <= value <= limit:  # NaN fails, too
                raise ValueError(f"{name} = {str(value)[:40]}: must be a float from 0 to {limit:g}")


@dataclass(frozen=True)
class Bid:
    """A verified bid by the did:key `provider` on the beacon with digest `beacon`."""

    provider: str
    beacon: bytes
    terms: Terms


@dataclass(frozen=True)
class Award:
    """A verified award from the did:key `author` to `provider`. The answer refers to it by `digest`."""

    author: str
    provider: str
    beacon: bytes
    payload: bytes
    digest: bytes


@dataclass(frozen=True)
class Result:
    """A verified answer.

    Attributes
    ----------
    provider : did:key.
    award : digest of the award.
    done : False if the agent abandoned the task; another one can be asked at once.
    adapter : digest of the adapter that answered, 16 bytes, or empty.
    payload : the answer itself.
    data : the signed bytes: evidence of the answer and its author.
    """

    provider: str
    award: bytes
    done: bool
    adapter: bytes
    payload: bytes
    data: bytes


def digest_of(data: bytes) -> bytes:
    """Return the 16-byte digest by which later messages refer to the signed beacon or award `data`."""
    return hashlib.sha256(data).digest()[:DIGEST_BYTES]


def seal_bid(private_key: bytes, beacon: bytes, terms: Terms) -> bytes:
    """Sign a bid on a beacon. `beacon` is its digest, `digest_of(Beacon.data)`."""
    return seal_statement(_BID, private_key, [_VERSION, beacon, *vars(terms).values()])


def open_bid(data: bytes) -> Bid:
    """Verify and parse a bid. Raises the errors of `open_statement`."""
    provider, fields = open_statement(_BID, data, "bid", _VERSION, BID_LIMIT)

    def read() -> Bid:
        _, beacon, *terms = fields
        return Bid(provider, _check_digest(beacon), Terms(*terms))

    return _parse_fields("bid", read)


def seal_award(private_key: bytes, bid: Bid, payload: bytes) -> bytes:
    """Sign an award, which sends the task's payload to the chosen bidder.

    Raises
    ------
    ValueError
        The payload is too long.
    """
    check_payload(payload)
    chosen = public_key_from_did(bid.provider)
    return seal_statement(_AWARD, private_key, [_VERSION, bid.beacon, chosen, payload])


def open_award(data: bytes) -> Award:
    """Verify and parse an award. Raises the errors of `open_statement`."""
    author, fields = open_statement(_AWARD, data, "award", _VERSION, PAYLOAD_LIMIT + _OVERHEAD)

    def read() -> Award:
        _, beacon, key, payload = fields
        provider = did_from_public_key(_check_bytes(key))
        return Award(author, provider, _check_digest(beacon), _check_bytes(payload), digest_of(data))

    return _parse_fields("award", read)


def seal_answer(private_key: bytes, award: bytes, payload: bytes, adapter: bytes, *, done: bool) -> bytes:
    """Sign the answer `payload` to the award with the digest `award`, and return the message.

    `adapter` is the digest of the adapter that answered, or empty. `done` is False if the agent abandoned the task.

    Raises
    ------
    ValueError
        The payload is too long.
    """
    check_payload(payload)
    return seal_statement(_ANSWER, private_key, [_VERSION, award, done, adapter, payload])


def open_answer(data: bytes) -> Result:
    """Verify and parse an answer. Raises the errors of `open_statement`."""
    provider, fields = open_statement(_ANSWER, data, "answer", _VERSION, PAYLOAD_LIMIT + _OVERHEAD)

    def read() -> Result:
        _, award, done, adapter, payload = fields
        if type(done) is not bool:
            raise ValueError("done: must be true or false")
        adapter_digest = _check_digest(adapter) if adapter else _check_bytes(adapter)
        return Result(provider, _check_digest(award), done, adapter_digest, _check_bytes(payload), data)

    return _parse_fields("answer", read)


def pack_progress(award: bytes, payload: bytes) -> bytes:
    """Encode the partial answer `payload` to the award with the digest `award`.

    An empty payload only shows that the provider still has the task.
    """
    return pack([_VERSION, award, payload])


def unpack_progress(data: bytes) -> tuple[bytes, bytes]:
    """Parse the output of `pack_progress` into (award's digest, partial answer).

    Raises Oversized, Malformed or WrongVersion.
    """
    if len(data) > PAYLOAD_LIMIT + _OVERHEAD:
        raise refusals.Oversized(f"the partial answer has {len(data)} bytes; the limit is {PAYLOAD_LIMIT}")
    fields = unpack(data, "progress", _VERSION)

    def read() -> tuple[bytes, bytes]:
        _, award, payload = fields
        return _check_digest(award), _check_bytes(payload)

    return _parse_fields("progress", read)


def check_payload(payload: bytes) -> None:
    """Raise ValueError if a task or an answer is too long to send."""
    if len(payload) > PAYLOAD_LIMIT:
        raise ValueError(f"payload of {len(payload)} bytes: must be at most {PAYLOAD_LIMIT}")


def _parse_fields[T](kind: str, read: Callable[[], T]) -> T:
    """Return `read()`, converting its TypeError or ValueError to Malformed for a message of this `kind`."""
    try:
        return read()
    except (TypeError, ValueError) as error:
        raise refusals.Malformed(f"{kind}: {error}") from None


def _check_digest(value: Any) -> bytes:
    """Return `value` if it is `DIGEST_BYTES` bytes, else raise ValueError."""
    if len(_check_bytes(value)) != DIGEST_BYTES:
        raise ValueError(f"a digest is not {DIGEST_BYTES} bytes")
    return bytes(value)


def _check_bytes(value: Any) -> bytes:
    """Return `value` if it is bytes, else raise ValueError."""
    if type(value) is not bytes:
        raise ValueError("bytes are expected")
    return value
