"""Capability statements: an agent's skills, their evidence, and its hardware (section 5.4.1; appendix A).

The agent signs its statement, and others that measured it add endorsements (`endorsements.py`). Claims without an
endorsement are self-reported. A statement is valid until `expires` or until a newer one of its issuer is known, so an
agent withdraws a statement by issuing another, without skills if necessary.

    body = [version, counter, issued, expires, [device, memory, base, adapter], [measurement, ...], [endorsement, ...]]
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import astuple, dataclass
from typing import Any

from symphony_fl import refusals
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.identity.endorsements import (
    TIME_LIMIT,
    Endorsement,
    Measurement,
    check_digest,
    check_name,
    check_number,
    open_endorsement,
    read_measurement,
)
from symphony_fl.identity.signatures import open_statement, seal_statement

MAX_MEASUREMENTS = 64
MAX_ENDORSEMENTS = 16
MAX_LIFETIME = 30 * 24 * 3600  # seconds
CLOCK_SKEW = 300  # seconds that the issuer's clock may be ahead of the receiver's
CAPABILITIES_LIMIT = 16 << 10  # bytes
COUNTER_LIMIT = 1 << 62

_VERSION = 1
_DOMAIN = b"symphony-fl/capabilities/1\0"


@dataclass(frozen=True)
class Resources:
    """An agent's hardware and model.

    Attributes
    ----------
    device : such as "cpu" or "cuda:H200"; printable characters without spaces.
    memory : MiB for model and adapter.
    base, adapter : digests of base model and adapter, 16 bytes.
    """

    device: str
    memory: int
    base: bytes
    adapter: bytes

    def __post_init__(self) -> None:
        check_name("device", self.device)
        check_number("memory", self.memory, 0, 1 << 40)
        check_digest("base", self.base)
        check_digest("adapter", self.adapter)


@dataclass(frozen=True)
class Capabilities:
    """A verified capability statement.

    Attributes
    ----------
    issuer : did:key.
    counter : rises with every statement of this issuer.
    issued, expires : seconds since 1970.
    resources : the issuer's hardware and model.
    skills : the issuer's own measurements.
    endorsements : other agents' measurements of the issuer, one per endorser, skill and kind.
    data : the signed bytes, for forwarding.
    """

    issuer: str
    counter: int
    issued: int
    expires: int
    resources: Resources
    skills: tuple[Measurement, ...]
    endorsements: tuple[Endorsement, ...]
    data: bytes


def seal_capabilities(
    private_key: bytes,
    counter: int,
    issued: int,
    expires: int,
    resources: Resources,
    skills: Sequence[Measurement],
    endorsements: Sequence[bytes] = (),
) -> bytes:
    """Build and sign a capability statement.

    Parameters
    ----------
    counter : must exceed that of the issuer's earlier statements.
    issued, expires : Unix time in seconds, with a lifetime of at most `MAX_LIFETIME`.
    endorsements : endorsements of this issuer, from `endorsements.seal_endorsement`.

    Raises
    ------
    ValueError
        Receivers would reject the statement.
    """
    rows = [measured.fields() for measured in skills]
    fields = [_VERSION, counter, issued, expires, list(astuple(resources)), rows, list(endorsements)]
    try:
        _parse_statement(did_from_public_key(public_key_of(private_key)), fields, b"")
    except refusals.Refusal as error:
        raise ValueError(str(error)) from None
    data = seal_statement(_DOMAIN, private_key, fields)
    if len(data) > CAPABILITIES_LIMIT:
        raise ValueError(f"the capability statement has {len(data)} bytes; the limit is {CAPABILITIES_LIMIT}")
    return data


def open_capabilities(data: bytes, now: float, known: Capabilities | None = None) -> Capabilities:
    """Verify a statement, and check that it is valid at the Unix time `now` and not older than `known`.

    Parameters
    ----------
    known : the newest statement of the same issuer so far. The same statement again is accepted.

    Raises
    ------
    Refusal
        One of `CAPABILITY_REFUSALS`. After `Equivocation`, the bytes and `known.data` together prove it.
    """
    issuer, fields = open_statement(_DOMAIN, data, "capability statement", _VERSION, CAPABILITIES_LIMIT)
    statement = _parse_statement(issuer, fields, data)
    if statement.issued > now + CLOCK_SKEW:
        raise refusals.FromTheFuture(
            f"capability statement is dated {statement.issued - now:.0f} s in the future"
        )
    if statement.expires <= now:
        raise refusals.Expired(f"capability statement expired {now - statement.expires:.0f} s ago")
    if known is not None and known.issuer == issuer and known.data != data:
        if statement.counter < known.counter:
            raise refusals.Replayed(
                f"capability statement {statement.counter} is older than the known statement {known.counter}"
            )
        if statement.counter == known.counter:
            raise refusals.Equivocation(
                f"{issuer} signed two capability statements with counter {statement.counter}"
            )
    return statement


def _parse_statement(issuer: str, fields: list[Any], data: bytes) -> Capabilities:
    """Validate a signed statement's fields and verify its endorsements, but not its expiry. Raises Refusal.

    `data` is the signed statement, which is only stored in the result.
    """
    try:
        _, counter, issued, expires, resources, skills, endorsements = fields
        check_number("counter", counter, 0, COUNTER_LIMIT)
        check_number("issued", issued, 0, TIME_LIMIT)
        check_number("expires", expires, issued + 1, issued + MAX_LIFETIME)
        _check_list("skills", skills, MAX_MEASUREMENTS)
        _check_list("endorsements", endorsements, MAX_ENDORSEMENTS)
        measured = tuple(map(read_measurement, skills))
        _check_distinct("skills", [(item.skill, item.kind) for item in measured])
        machine = Resources(*resources)
        opened = tuple(map(open_endorsement, endorsements))
        if any(item.subject != issuer or item.endorser == issuer for item in opened):
            raise ValueError("an endorsement must be about the issuer and signed by another agent")
        _check_distinct(
            "endorsements", [(item.endorser, item.measured.skill, item.measured.kind) for item in opened]
        )
    except refusals.Refusal:
        raise
    except (TypeError, ValueError) as error:
        raise refusals.Malformed(f"capability statement: {error}") from None
    return Capabilities(issuer, counter, issued, expires, machine, measured, opened, data)


def _check_list(field: str, value: Any, max_length: int) -> None:
    """Raise ValueError, naming `field`, unless `value` is a list of at most `max_length` items."""
    if not isinstance(value, list) or len(value) > max_length:
        raise ValueError(f"{field}: must be at most {max_length}")


def _check_distinct(field: str, keys: list[tuple[str, ...]]) -> None:
    """Raise ValueError, naming `field`, if `keys` contains a duplicate."""
    if len(set(keys)) < len(keys):
        raise ValueError(f"{field}: contains a duplicate")
