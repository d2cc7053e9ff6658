"""Beacons: signed task announcements that are forwarded through the network (ISEP, section 5.4.2).

    on the wire = hops (1 byte) | hop proof (16 bytes) | statement
    statement   = [version, number, request, deadline, scope, anchor, addresses, kind, urgency, skills, encoder, vector]

`scope` is the TTL: how many hops the beacon may travel. A signature cannot cover a counter that relays change, so a
hash chain does (Zapata and Asokan, "Securing ad hoc routing protocols", WiSe 2002): the author signs anchor =
H^scope(seed) and sends H(seed) to its neighbours; each relay hashes once more. A relay can repeat the hop it is at, but
cannot go back to an earlier one, which would take a preimage.

`number` is the author's clock in milliseconds and rises with every beacon. The beacons of one request, each with a
larger scope, share `request`: the number of the first.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from symphony_fl import refusals
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.identity.endorsements import check_number
from symphony_fl.identity.signatures import open_statement, seal_statement
from symphony_fl.society.addresses import check_addresses
from symphony_fl.society.refusals import WrongHops
from symphony_fl.society.requirements import Requirements

MAX_SCOPE = 8  # hops
LIFETIME = 30.0  # seconds during which a beacon travels
CLOCK_SKEW = 30.0  # seconds that two agents' clocks may differ
LONGEST = 24 * 3600.0  # seconds from a beacon to the deadline of its task
BEACON_LIMIT = 2048  # bytes on the wire
PROOF_BYTES = 16
_HEAD = 1 + PROOF_BYTES
_NUMBER_LIMIT = 1 << 52  # milliseconds; exact as a float
_VERSION = 1
_DOMAIN = b"symphony-fl/beacon/1\0"


@dataclass(frozen=True)
class Beacon:
    """A verified beacon.

    Attributes
    ----------
    author : did:key.
    number : milliseconds since 1970, unique for this author.
    request : number of the first beacon of the same request.
    deadline : seconds since 1970, for the answer.
    scope : hops it may travel, 1..8.
    anchor : end of the hash chain that proves the hops.
    addresses : `ip:port` each, where the author waits for bids; unverified, but connections authenticate its key.
    requirements : the task's requirements.
    data : the signed bytes, for forwarding.
    """

    author: str
    number: int
    request: int
    deadline: float
    scope: int
    anchor: bytes
    addresses: tuple[str, ...]
    requirements: Requirements
    data: bytes

    @property
    def issued(self) -> float:
        """Seconds since 1970."""
        return self.number / 1000


@dataclass(frozen=True)
class Hop:
    """A beacon's hop count and its proof, H^count(seed)."""

    count: int
    proof: bytes

    def next(self) -> Hop:
        """Return the hop to send to the next agent."""
        return Hop(self.count + 1, _hash_chain(self.proof, 1))


def seal_beacon(
    private_key: bytes,
    number: int,
    request: int,
    deadline: float,
    scope: int,
    requirements: Requirements,
    addresses: Sequence[str] = (),
) -> tuple[Beacon, Hop]:
    """Sign a task announcement, and return it with the hop to send to the author's neighbours.

    Parameters
    ----------
    number, request : the ids of this beacon and of its request's first one, as Unix time in milliseconds.
    deadline : Unix time in seconds, for the answer.
    scope : the number of hops that it may travel.
    addresses : where the author waits for bids.

    Raises
    ------
    ValueError
        Receivers would reject the statement.
    """
    secret = b"symphony-fl/hops/1\0" + private_key + number.to_bytes(8, "big")
    seed = hashlib.sha256(secret).digest()[:PROOF_BYTES]
    wanted = requirements
    fields = [_VERSION, number, request, round(deadline * 1000), scope, _hash_chain(seed, scope)]
    fields.append(list(addresses))
    fields += [wanted.kind, wanted.urgency, list(wanted.skills), wanted.encoder, wanted.vector]
    author = did_from_public_key(public_key_of(private_key))
    try:
        _parse_beacon(author, fields, b"")
    except refusals.Refusal as error:
        raise ValueError(str(error)) from None
    return _parse_beacon(author, fields, seal_statement(_DOMAIN, private_key, fields)), Hop(0, seed).next()


def open_beacon(data: bytes) -> Beacon:
    """Verify and parse a signed beacon without its hop prefix. `BeaconLog` checks that it is new and current.

    Raises
    ------
    Oversized, Truncated, WrongVersion, Malformed, BadSignature
        Checked in this order.
    """
    author, fields = open_statement(_DOMAIN, data, "beacon", _VERSION, BEACON_LIMIT - _HEAD)
    return _parse_beacon(author, fields, data)


def pack_beacon(hop: Hop, data: bytes) -> bytes:
    """Prefix a signed beacon (`Beacon.data`) with its hop, for sending."""
    return bytes([hop.count]) + hop.proof + data


def unpack_beacon(wire: bytes) -> tuple[Hop, bytes]:
    """Split the output of `pack_beacon` into an unverified (hop, signed beacon). Raises Truncated if too short."""
    if len(wire) <= _HEAD:
        raise refusals.Truncated(f"the beacon is too short ({len(wire)} bytes)")
    return Hop(wire[0], wire[1:_HEAD]), wire[_HEAD:]


def check_hop(beacon: Beacon, hop: Hop) -> None:
    """Raise WrongHops unless the hop count is within the beacon's scope and its proof is valid."""
    if not 1 <= hop.count <= beacon.scope:
        raise WrongHops(f"the beacon's hop count is {hop.count}, expected 1 to {beacon.scope}")
    if _hash_chain(hop.proof, beacon.scope - hop.count) != beacon.anchor:
        raise WrongHops(f"the relay's proof for hop {hop.count} is invalid")


def _parse_beacon(author: str, fields: list[Any], data: bytes) -> Beacon:
    """Validate a beacon's unpacked fields and build it, with `data` as its signed bytes. Raises Malformed."""
    try:
        _, sequence, request, deadline, scope, anchor, addresses, *requirement_fields = fields
        kind, urgency, skills, encoder, vector = requirement_fields
        if not isinstance(skills, list):
            raise ValueError("skills: must be a list")
        requirements = Requirements(tuple(skills), kind, urgency, encoder, vector)
        check_number("number", sequence, 0, _NUMBER_LIMIT)
        check_number("request", request, 0, sequence)
        check_number("deadline", deadline, sequence, sequence + round(LONGEST * 1000))
        check_number("scope", scope, 1, MAX_SCOPE)
        if type(anchor) is not bytes or len(anchor) != PROOF_BYTES:
            raise ValueError(f"anchor: must be {PROOF_BYTES} bytes")
        check_addresses(addresses)
    except (TypeError, ValueError) as error:
        raise refusals.Malformed(f"beacon: {error}") from None
    author_addresses = tuple(addresses)
    return Beacon(
        author, sequence, request, deadline / 1000, scope, anchor, author_addresses, requirements, data
    )


def _hash_chain(value: bytes, times: int) -> bytes:
    """Apply SHA-256, truncated to `PROOF_BYTES`, to a value `times` times."""
    for _ in range(times):
        value = hashlib.sha256(value).digest()[:PROOF_BYTES]
    return value
