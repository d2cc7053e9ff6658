"""An agent's side of discovery: it stays registered, and asks who else is there.

It talks to one registry at a time, and goes to the next one when that does not answer.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from symphony_fl.society.actions import Send
from symphony_fl.society.discovery.lease import SECONDS, Lease, open_lease
from symphony_fl.society.discovery.wire import pack_message, read_found, read_registered
from symphony_fl.society.refusals import NotAsked, WrongRole

RENEW = SECONDS / 3
PATIENCE = 2.0  # seconds for a registry to answer
REMEMBER = 30.0  # seconds for which the same is not asked again
MOST_OPEN = 1024  # lookups at a time, and remembered


@dataclass(frozen=True)
class _Lookup:
    skills: tuple[str, ...]
    about: int
    message: bytes
    until: float
    tries: int
    asked: int  # which registry


class Directory:
    """What one agent asks registries.

    Parameters
    ----------
    registries : did:keys, at least one
    lease : makes a fresh lease at that time; None where the agent has nothing to register

    Attributes
    ----------
    registered : whether a registry has answered to the newest lease.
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
        self._found: dict[tuple[str, ...], tuple[list[Lease], float]] = {}  # by skills: leases, and when
        self._last = 0

    def wake_at(self) -> float:
        """When `wake` is to be called next."""
        return min([self._renew_at, *(lookup.until for lookup in self._lookups.values())])

    def wake(self, now: float) -> list[Send]:
        """Renew the lease; ask another registry where one did not answer."""
        late = {number: lookup for number, lookup in self._lookups.items() if lookup.until <= now}
        renews = self._renew_at <= now
        silent = {lookup.asked for lookup in late.values()} | ({self._lease_to} if renews else set())
        if self._current in silent:
            self._current = (self._current + 1) % len(self._registries)
        sent = []
        for number, lookup in late.items():
            if lookup.tries == len(self._registries):  # none of them answers
                del self._lookups[number]
                continue
            self._lookups[number] = replace(
                lookup, until=now + PATIENCE, tries=lookup.tries + 1, asked=self._current
            )
            sent.append(Send(self._registry, "lookup", lookup.message))
        if renews:
            lease = self._lease(now)
            self.registered, self._lease_to = False, -1 if lease is None else self._current
            self._renew_at = now + (RENEW if lease is None else PATIENCE)
            if lease is not None:
                sent.append(Send(self._registry, "register", lease))
        return sent

    def expire(self) -> None:
        """Have the next `wake` renew the lease."""
        self._lease_to, self._renew_at = -1, 0.0

    def known(self, skills: Sequence[str], now: float) -> list[Lease] | None:
        """What a lookup of the last seconds found for the same skills; None where there was none."""
        found, when = self._found.get(tuple(skills), ([], -REMEMBER))
        return [lease for lease in found if lease.holds(now)] if now < when + REMEMBER else None

    def look_up(self, skills: Sequence[str], memory: int, about: int, now: float) -> list[Send]:
        """Ask for agents with one of the skills, or for any, that have so many MiB. `about` comes back with the answer.

        Raises
        ------
        ValueError
            Too many lookups are open.
        """
        if len(self._lookups) >= MOST_OPEN:
            raise ValueError(f"reached the limit of {MOST_OPEN} open lookups")
        self._last += 1
        message = pack_message(self._last, list(skills), memory)
        self._lookups[self._last] = _Lookup(tuple(skills), about, message, now + PATIENCE, 1, self._current)
        return [Send(self._registry, "lookup", message)]

    def taken(self, peer: str, data: bytes, now: float) -> None:
        """A registry has taken the lease. Raises Refusal where it is none."""
        read_registered(data)
        self._check(peer)
        self.registered, self._lease_to, self._renew_at = True, -1, now + RENEW

    def found(self, peer: str, data: bytes, now: float) -> tuple[int, list[Lease]]:
        """(what the lookup was about, leases that hold). Raises Refusal where none was made, or a lease is forged."""
        number, leases = read_found(data)
        self._check(peer)
        lookup = self._lookups.pop(number, None)
        if lookup is None:
            raise NotAsked(f"{peer} answers lookup {number}, which is not open")
        opened = [open_lease(lease, now) for lease in leases]
        self._found.pop(lookup.skills, None)
        self._found[lookup.skills] = opened, now
        if len(self._found) > MOST_OPEN:
            del self._found[next(iter(self._found))]
        return lookup.about, [lease for lease in opened if lease.holds(now)]

    @property
    def _registry(self) -> str:
        return self._registries[self._current]

    def _check(self, peer: str) -> None:
        if peer not in self._registries:
            raise WrongRole(f"{peer} is not a registry")
