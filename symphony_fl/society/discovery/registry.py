"""A registry: which agents are there, what they can do, where they are (appendix A, Discovery Service).

Several registries hold the same leases. Each passes on what is new to it, and compares a page of what it holds with one
of the others every few seconds, so they agree again after losses; the death of one loses nothing. They need not trust
each other: leases are signed by the agents. Only members with the right role are served.
"""

from __future__ import annotations

import hashlib
import heapq
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from typing import Any

from symphony_fl import refusals
from symphony_fl.refusals import Refusal
from symphony_fl.society.actions import Send
from symphony_fl.society.discovery.lease import Lease, open_lease
from symphony_fl.society.discovery.wire import (
    MAX_FOUND,
    pack_message,
    read_held,
    read_leases,
    read_lookup,
)
from symphony_fl.society.refusals import WrongRole

MOST = 1 << 14  # leases
PAGES = 16  # in which registries compare what they hold
COMPARE = 5.0  # seconds between two comparisons
ROLES = {"register": {"compute"}, "lookup": {"core", "requester"}}
"""Message -> roles of section 5.2 that may send it."""

Roles = Callable[[str], Collection[str]]
"""did:key -> its roles; none for a stranger."""


class Registry:
    """One of several.

    Parameters
    ----------
    did : of the agent that runs it
    others : did:keys of the other registries
    roles : of an agent

    Attributes
    ----------
    refused : messages by name of the refusal.
    """

    def __init__(self, did: str, others: Sequence[str], roles: Roles) -> None:
        self.did = did
        self.refused: Counter[str] = Counter()
        self._others = tuple(other for other in others if other != did)
        self._roles = roles
        self._leases: dict[str, Lease] = {}
        self._by_skill: dict[str, set[str]] = {}
        self._compare_at = 0.0
        self._turn = 0  # counts comparisons
        self._receivers = {
            "register": self._register,
            "lookup": self._lookup,
            "leases": self._take,
            "held": self._held,
        }

    def receive(self, peer: str, kind: str, data: bytes, now: float) -> list[Send]:
        """Answer a message of the agent `peer`. What is refused is counted by name and changes nothing."""
        try:
            self._check_access(peer, kind)
            return self._receivers[kind](peer, data, now)
        except Refusal as error:
            self.refused[error.name] += 1
            return []

    def wake_at(self) -> float:
        """When `wake` is to be called next."""
        return self._compare_at

    def wake(self, now: float) -> list[Send]:
        """Forget who is gone, and show one of the other registries a page of what is held."""
        for lease in [lease for lease in self._leases.values() if not lease.matters(now)]:
            self._drop(lease)
        self._compare_at = now + COMPARE
        if not self._others:
            return []
        page, other = self._turn % PAGES, self._others[self._turn // PAGES % len(self._others)]
        self._turn += 1
        return [Send(other, "held", pack_message(page, b"".join(sorted(self._page(page)))))]

    def find(self, skills: Collection[str], memory: int, now: float) -> list[Lease]:
        """Agents with at least one of the skills and so many MiB; first those that have most of them, do
        well at them and are idle."""
        able: set[str] = set().union(*(self._by_skill.get(skill, ()) for skill in skills))
        found = [self._leases[agent] for agent in able]
        found = [
            lease for lease in found if lease.holds(now) and lease.capabilities.resources.memory >= memory
        ]
        found.sort(key=lambda one: (-len(one.skills & set(skills)), -one.promises(skills), one.agent))
        return found[:MAX_FOUND]

    def sample(self, agent: str, now: float) -> list[Lease]:
        """Others for that agent's neighbours: always the same for one agent, and different ones for each."""

        def place(lease: Lease) -> bytes:
            return hashlib.sha256((agent + lease.agent).encode()).digest()

        there = (lease for lease in self._leases.values() if lease.holds(now) and lease.agent != agent)
        return heapq.nsmallest(MAX_FOUND, there, key=place)

    def status(self, now: float) -> dict[str, Any]:
        """For people: agents that are there, agents by skill, refusals by name."""
        there = {agent for agent, lease in self._leases.items() if lease.holds(now)}
        skills = {skill: len(agents & there) for skill, agents in sorted(self._by_skill.items())}
        return {"agents": len(there), "skills": skills, "refused": dict(self.refused)}

    def _check_access(self, peer: str, kind: str) -> None:
        if kind not in self._receivers:
            raise refusals.WrongKind(f"unknown message kind {kind[:40]!r}")
        if kind not in ROLES:
            if peer not in self._others:
                raise WrongRole(f"{peer} is not a registry")
            return
        roles = set(self._roles(peer))
        if not roles:
            raise refusals.UnknownSender(f"{peer} is not a member")
        if not roles & ROLES[kind]:
            raise WrongRole(f"{peer} may not {kind}: must be {' or '.join(sorted(ROLES[kind]))}")

    def _register(self, peer: str, data: bytes, now: float) -> list[Send]:
        lease = open_lease(data, now)
        if lease.agent != peer:
            raise refusals.UnknownSender(f"{peer} cannot register on behalf of {lease.agent}")
        passed_on = self._keep([lease])
        return [Send(peer, "registered", pack_message(lease.number)), *passed_on]

    def _lookup(self, peer: str, data: bytes, now: float) -> list[Send]:
        number, skills, memory = read_lookup(data)
        found = self.find(skills, memory, now) if skills else self.sample(peer, now)
        return [Send(peer, "found", pack_message(number, *(lease.data for lease in found)))]

    def _take(self, peer: str, data: bytes, now: float) -> list[Send]:
        leases = [open_lease(one, now) for one in read_leases(data)]
        strangers = [lease.agent for lease in leases if not ROLES["register"] & set(self._roles(lease.agent))]
        if strangers:
            raise refusals.UnknownSender(
                f"{peer} forwarded leases for {strangers[0]}, which may not register"
            )
        return self._keep(leases, peer)

    def _held(self, peer: str, data: bytes, now: float) -> list[Send]:
        """Send what the other registry lacks; it finds out what this one lacks when its turn comes."""
        page, theirs = read_held(data)
        missing = [lease.data for pair, lease in self._page(page).items() if pair not in theirs]
        starts = range(0, len(missing), MAX_FOUND)
        return [Send(peer, "leases", pack_message(*missing[start : start + MAX_FOUND])) for start in starts]

    def _keep(self, leases: Sequence[Lease], came_from: str = "") -> list[Send]:
        """Keep those that are newer, and pass them on."""
        new = []
        for lease in leases:
            known = self._leases.get(lease.agent)
            if known is not None and known.number >= lease.number:
                continue
            if known is None and len(self._leases) >= MOST:
                raise refusals.NoRoom(f"{MOST} agents are registered already")
            if known is not None:
                self._drop(known)
            self._leases[lease.agent] = lease
            for skill in lease.skills:
                self._by_skill.setdefault(skill, set()).add(lease.agent)
            new.append(lease.data)
        if not new:
            return []
        return [Send(other, "leases", pack_message(*new)) for other in self._others if other != came_from]

    def _drop(self, lease: Lease) -> None:
        del self._leases[lease.agent]
        for skill in lease.skills:
            self._by_skill[skill].discard(lease.agent)
            if not self._by_skill[skill]:
                del self._by_skill[skill]

    def _page(self, page: int) -> dict[bytes, Lease]:
        """What stands for each lease of a page -> the lease."""
        digests = {agent: hashlib.sha256(agent.encode()).digest() for agent in self._leases}
        return {
            digest[:8] + self._leases[agent].number.to_bytes(8, "big"): self._leases[agent]
            for agent, digest in digests.items()
            if digest[-1] % PAGES == page
        }
