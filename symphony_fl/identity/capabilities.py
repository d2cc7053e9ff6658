"""What an agent says that it can do: skills with their evidence, and the machine it has (section 5.4.1; appendix A).

The agent signs its statement. Others that measured it endorse it (`endorsements.py`); what no other agent endorses is
the issuer's word alone. A statement ends at `expires`, or when a newer one of its issuer is known: an agent withdraws a
statement by issuing another, if need be without skills.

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
    """What an agent runs on, and what it runs.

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
    """A statement that was opened.

    Attributes
    ----------
    issuer : did:key.
    counter : rises with every statement of this issuer.
    issued, expires : seconds since 1970.
    resources : of the issuer.
    skills : what the issuer counted itself.
    endorsements : what others measured of the issuer, one per endorser, skill and kind.
    data : the signed bytes, to be passed on.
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
    """The signed statement of the key's holder.

    Parameters
    ----------
    endorsements : as `endorsements.seal_endorsement` makes them, of this issuer.

    Raises
    ------
    ValueError
        No receiver would read it; the message says why.
    """
    rows = [measured.fields() for measured in skills]
    fields = [_VERSION, counter, issued, expires, list(astuple(resources)), rows, list(endorsements)]
    try:
        _read(did_from_public_key(public_key_of(private_key)), fields, b"")
    except refusals.Refusal as error:
        raise ValueError(str(error)) from None
    data = seal_statement(_DOMAIN, private_key, fields)
    if len(data) > CAPABILITIES_LIMIT:
        raise ValueError(f"the capability statement has {len(data)} bytes; the limit is {CAPABILITIES_LIMIT}")
    return data


def open_capabilities(data: bytes, now: float, known: Capabilities | None = None) -> Capabilities:
    """The statement behind signed bytes, if it holds at `now`, seconds since 1970, and is not older than `known`.

    Parameters
    ----------
    known : the newest statement of the same issuer so far. The same statement again is accepted.

    Raises
    ------
    Refusal
        One of `refusal_order.CAPABILITY_REFUSALS`. After `Equivocation`, the bytes and `known.data` together prove it.
    """
    issuer, fields = open_statement(_DOMAIN, data, "capability statement", _VERSION, CAPABILITIES_LIMIT)
    statement = _read(issuer, fields, data)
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


def _read(issuer: str, fields: list[Any], data: bytes) -> Capabilities:
    try:
        _, counter, issued, expires, resources, skills, endorsements = fields
        check_number("counter", counter, 0, COUNTER_LIMIT)
        check_number("issued", issued, 0, TIME_LIMIT)
        check_number("expires", expires, issued + 1, issued + MAX_LIFETIME)
        _check_list("skills", skills, MAX_MEASUREMENTS)
        _check_list("endorsements", endorsements, MAX_ENDORSEMENTS)
        measured = tuple(map(read_measurement, skills))
        _check_distinct("skills", [(one.skill, one.kind) for one in measured])
        machine = Resources(*resources)
        opened = tuple(map(open_endorsement, endorsements))
        if any(one.subject != issuer or one.endorser == issuer for one in opened):
            raise ValueError("an endorsement must be about the issuer and signed by another agent")
        _check_distinct(
            "endorsements", [(one.endorser, one.measured.skill, one.measured.kind) for one in opened]
        )
    except refusals.Refusal:
        raise
    except (TypeError, ValueError) as error:
        raise refusals.Malformed(f"capability statement: {error}") from None
    return Capabilities(issuer, counter, issued, expires, machine, measured, opened, data)


def _check_list(what: str, value: Any, most: int) -> None:
    if not isinstance(value, list) or len(value) > most:
        raise ValueError(f"{what}: must be at most {most}")


def _check_distinct(what: str, keys: list[tuple[str, ...]]) -> None:
    if len(set(keys)) < len(keys):
        raise ValueError(f"{what}: contains a duplicate")
