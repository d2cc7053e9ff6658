"""Leases: an agent's signed presence and addresses, valid for ten minutes (section 5.4.1, auto-registration).

    lease = [version, number, leaves, load, addresses, capabilities]

`capabilities` is the agent's signed statement (`identity/capabilities.py`). The agent signs both, so registries can
forward leases but cannot change them. `number` is its clock in milliseconds: a newer lease replaces an older one.
Signing a fresh lease proves possession of the key.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from typing import Any

from symphony_fl import refusals
from symphony_fl.identity.capabilities import CAPABILITIES_LIMIT, CLOCK_SKEW, Capabilities, open_capabilities
from symphony_fl.identity.signatures import open_statement, seal_statement
from symphony_fl.society.addresses import check_addresses

SECONDS = 600.0  # a lease's lifetime
LEASE_LIMIT = CAPABILITIES_LIMIT + 1024  # bytes
_NUMBER_LIMIT = 1 << 52
_VERSION = 1
_DOMAIN = b"symphony-fl/lease/1\0"


@dataclass(frozen=True)
class Lease:
    """A verified lease.

    Attributes
    ----------
    number : milliseconds since 1970.
    leaves : whether the agent announces its departure.
    load : share of the agent's time that is in use, 0..1.
    addresses : `ip:port` each; unverified, but connections authenticate the agent's key.
    capabilities : its skills and hardware.
    data : the signed bytes, for forwarding.
    """

    number: int
    leaves: bool
    load: float
    addresses: tuple[str, ...]
    capabilities: Capabilities
    data: bytes

    @property
    def agent(self) -> str:
        """The did:key."""
        return self.capabilities.issuer

    @property
    def skills(self) -> frozenset[str]:
        """Tags of all skills that the agent has measured."""
        return frozenset(one.skill for one in self.capabilities.skills)

    def promises(self, skills: Collection[str]) -> float:
        """Return the sum of the agent's scores on these skills, scaled by its idle fraction."""
        scores = {one.skill: one.score for one in self.capabilities.skills}
        return (1 - self.load) * sum(scores.get(skill, 0.0) for skill in skills)

    def holds(self, now: float) -> bool:
        """Return whether the lease is unexpired and does not announce a departure."""
        return not self.leaves and now < self.number / 1000 + SECONDS

    def matters(self, now: float) -> bool:
        """Return whether the lease must still be stored, because it or an older one could still be accepted."""
        return now < self.number / 1000 + SECONDS + CLOCK_SKEW


def seal_lease(
    private_key: bytes,
    now: float,
    capabilities: bytes,
    addresses: Sequence[str],
    load: float,
    *,
    leaves: bool = False,
) -> bytes:
    """Sign an agent's registration, valid for `SECONDS` from the Unix time `now`.

    `capabilities` is its signed capability statement, and `load` its busy fraction. `leaves` announces its departure.

    Raises
    ------
    ValueError
        Registries would reject the lease.
    """
    fields = [_VERSION, round(now * 1000), leaves, load, list(addresses), capabilities]
    data = seal_statement(_DOMAIN, private_key, fields)
    try:
        open_lease(data, now)
    except refusals.Refusal as error:
        raise ValueError(str(error)) from None
    return data


def open_lease(data: bytes, now: float) -> Lease:
    """Verify and parse a lease.

    Raises the errors of `open_statement` and `open_capabilities`, UnknownSender if the capabilities are another
    agent's, FromTheFuture or Expired.
    """
    agent, fields = open_statement(_DOMAIN, data, "lease", _VERSION, LEASE_LIMIT)
    issued_ms, leaves, load, addresses, statement = _parse_fields(fields)
    capabilities = open_capabilities(statement, now)
    if capabilities.issuer != agent:
        raise refusals.UnknownSender(f"{agent} sends the capabilities of {capabilities.issuer}")
    lease = Lease(issued_ms, leaves, load, addresses, capabilities, data)
    if issued_ms / 1000 > now + CLOCK_SKEW:
        raise refusals.FromTheFuture(f"the lease is dated {issued_ms / 1000 - now:.0f} s in the future")
    if not lease.matters(now):
        raise refusals.Expired(f"the lease was issued {now - issued_ms / 1000:.0f} s ago and has expired")
    return lease


def _parse_fields(fields: list[Any]) -> tuple[int, bool, float, tuple[str, ...], bytes]:
    """Validate a lease's fields, and return (issue time in ms, leaves, load, addresses, signed capabilities).

    Raises Malformed.
    """
    types = [int, int, bool, float, list, bytes]
    if [type(field) for field in fields] != types:
        raise refusals.Malformed("lease: not (version, number, leaves, load, addresses, capabilities)")
    _, issued_ms, leaves, load, addresses, statement = fields
    if not 0 <= issued_ms < _NUMBER_LIMIT or not 0 <= load <= 1:
        raise refusals.Malformed("lease: number or load is out of range")
    try:
        check_addresses(addresses)
    except ValueError as error:
        raise refusals.Malformed(f"lease: {error}") from None
    return issued_ms, leaves, load, tuple(addresses), statement
