"""The discovery client, which renews an agent's lease and looks up other agents.

It uses one registry at a time, and fails over to the next on a timeout.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from symphony_fl.society.actions import Send
from symphony_fl.society.discovery.lease import SECONDS, Lease, open_lease
from symphony_fl.society.discovery.wire import pack_message, read_found, read_registered
from symphony_fl.society.refusals import NotAsked, WrongRole

RENEW = SECONDS / 3
PATIENCE = 2.0  # a registry's timeout in seconds
REMEMBER = 30.0  # seconds for which a lookup's result is cached
MOST_OPEN = 1024  # maximum open lookups, and maximum cached ones


@dataclass(frozen=True)
class _Lookup:
    skills: tuple[str, ...]
    about: int
    message: bytes
    until: float
    tries: int
    asked: int  # index of the registry


class Directory:
    """One agent's client of the registries.

    Parameters
    ----------
    registries : did:keys, at least one
    lease : returns a new lease for a given time, or None if the agent has nothing to register

    Attributes
    ----------
    registered : whether a registry has confirmed the newest lease.
    """

    def __init__(self, registries: Sequence[str], lease: Callable[[float], bytes | None]) -> None:
        if not registries:
            raise ValueError("registries: must name at least one")
        self.registered = False
        self._registries = tuple(registries)
        self._lease = lease
        self._current = 0
        self._lease_to = -1  # the registry that owes an answer to a lease
        self._renew_at = 0.0
        self._lookups: dict[int, _Lookup] = {}
        self._cache: dict[tuple[str, ...], tuple[list[Lease], float]] = {}  # cache: skills -> (leases, time)
        self._last_lookup_id = 0

    def wake_at(self) -> float:
        """Return the time at which `wake` is next due."""
        return min([self._renew_at, *(lookup.until for lookup in self._lookups.values())])

    def wake(self, now: float) -> list[Send]:
        """Return the messages that renew the lease if it is due, and that retry timed-out lookups.

        A timeout switches to the next registry. A lookup is dropped after as many tries as there are registries.
        """
        late = {lookup_id: lookup for lookup_id, lookup in self._lookups.items() if lookup.until <= now}
        renews = self._renew_at <= now
        silent = {lookup.asked for lookup in late.values()} | ({self._lease_to} if renews else set())
        if self._current in silent:
            self._current = (self._current + 1) % len(self._registries)
        sent = []
        for lookup_id, lookup in late.items():
            if lookup.tries == len(self._registries):  # none of them answers
                del self._lookups[lookup_id]
                continue
            self._lookups[lookup_id] = replace(
                lookup, until=now + PATIENCE, tries=lookup.tries + 1, asked=self._current
            )
            sent.append(Send(self._registry, "lookup", lookup.message))
        if renews:
            lease = self._lease(now)
            self.registered = False
            self._lease_to = -1 if lease is None else self._current
            self._renew_at = now + (RENEW if lease is None else PATIENCE)
            if lease is not None:
                sent.append(Send(self._registry, "register", lease))
        return sent

    def expire(self) -> None:
        """Make the next `wake` renew the lease."""
        self._lease_to = -1
        self._renew_at = 0.0

    def known(self, skills: Sequence[str], now: float) -> list[Lease] | None:
        """Return the live leases from a recent lookup of the same skills, or None if there was none."""
        leases, when = self._cache.get(tuple(skills), ([], -REMEMBER))
        return [lease for lease in leases if lease.holds(now)] if now < when + REMEMBER else None

    def look_up(self, skills: Sequence[str], memory: int, about: int, now: float) -> list[Send]:
        """Open a lookup of agents with one of the skills and `memory` MiB, and return the message to the registry.

        Without skills, it asks for a sample of all agents. `found` returns the caller's tag `about` with the reply.

        Raises
        ------
        ValueError
            Too many lookups are open.
        """
        if len(self._lookups) >= MOST_OPEN:
            raise ValueError(f"reached the limit of {MOST_OPEN} open lookups")
        self._last_lookup_id += 1
        message = pack_message(self._last_lookup_id, list(skills), memory)
        self._lookups[self._last_lookup_id] = _Lookup(
            tuple(skills), about, message, now + PATIENCE, 1, self._current
        )
        return [Send(self._registry, "lookup", message)]

    def taken(self, peer: str, data: bytes, now: float) -> None:
        """Mark this agent as registered on a registry's confirmation, and schedule the lease's renewal.

        `data` is a "registered" message (see `wire.py`). Raises Refusal if it is malformed or `peer` is not a registry.
        """
        read_registered(data)
        self._check_registry(peer)
        self.registered = True
        self._lease_to = -1
        self._renew_at = now + RENEW

    def found(self, peer: str, data: bytes, now: float) -> tuple[int, list[Lease]]:
        """Close a lookup with a registry's reply, cache it, and return (the lookup's `about` tag, live leases).

        `data` is a "found" message (see `wire.py`). Raises Refusal if it is unrequested, forged or not from a registry.
        """
        lookup_id, leases = read_found(data)
        self._check_registry(peer)
        lookup = self._lookups.pop(lookup_id, None)
        if lookup is None:
            raise NotAsked(f"{peer} answers lookup {lookup_id}, which is not open")
        opened = [open_lease(lease, now) for lease in leases]
        self._cache.pop(lookup.skills, None)
        self._cache[lookup.skills] = opened, now
        if len(self._cache) > MOST_OPEN:
            del self._cache[next(iter(self._cache))]
        return lookup.about, [lease for lease in opened if lease.holds(now)]

    @property
    def _registry(self) -> str:
        """The did:key of the registry in use, which changes when it stops answering."""
        return self._registries[self._current]

    def _check_registry(self, peer: str) -> None:
        """Raise WrongRole unless `peer` is one of the configured registries."""
        if peer not in self._registries:
            raise WrongRole(f"{peer} is not a registry")
