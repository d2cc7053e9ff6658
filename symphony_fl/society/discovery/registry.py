"""A registry of live agents, their skills and their addresses (appendix A, Discovery Service).

Several registries replicate the same leases. Each forwards new ones, and compares one page of its leases with another
registry every few seconds, so they converge after message loss and survive the failure of one. They need not trust
each other, because agents sign their leases. Only members with the required role are served.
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

MOST = 1 << 14  # maximum leases
PAGES = 16  # partitions of the leases for anti-entropy
COMPARE = 5.0  # seconds between two comparisons
ROLES = {"register": {"compute"}, "lookup": {"core", "requester"}}
"""Message -> roles of section 5.2 that may send it."""

Roles = Callable[[str], Collection[str]]
"""Maps a did:key to its roles, which are empty for a stranger."""


class Registry:
    """One replica of the registry.

    Parameters
    ----------
    did : the did:key of the hosting agent
    others : did:keys of the other registries
    roles : returns an agent's roles

    Attributes
    ----------
    refused : rejection counts by error name.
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
            "register": self._handle_register,
            "lookup": self._handle_lookup,
            "leases": self._handle_leases,
            "held": self._handle_summary,
        }

    def receive(self, peer: str, kind: str, data: bytes, now: float) -> list[Send]:
        """Handle a registration, lookup or replication message from `peer`, and return the messages to send.

        `kind` is "register", with a lease from `seal_lease` as `data`, or "lookup", "leases" or "held", with that
        message of `wire.py`. A rejection is counted by name and returns no messages.
        """
        try:
            self._check_access(peer, kind)
            return self._receivers[kind](peer, data, now)
        except Refusal as error:
            self.refused[error.name] += 1
            return []

    def wake_at(self) -> float:
        """Return the time at which `wake` is next due."""
        return self._compare_at

    def wake(self, now: float, *, is_urgent: bool = False) -> list[Send]:
        """Evict expired leases, schedule the next call, and return a summary message for another registry, if any.

        It lists the fingerprints of one of the `PAGES` partitions of the leases; partitions and registries take turns.
        If `is_urgent`, there is a summary of each partition for each registry.
        """
        for lease in [lease for lease in self._leases.values() if not lease.matters(now)]:
            self._drop_lease(lease)
        self._compare_at = now + COMPARE
        if not self._others:
            return []
        turns = range(PAGES * len(self._others)) if is_urgent else [self._turn]
        self._turn += 1
        return list(map(self._summarize_page, turns))

    def find(self, skills: Collection[str], memory: int, now: float) -> list[Lease]:
        """Return up to `MAX_FOUND` live leases of agents with at least one of the skills and `memory` MiB.

        Those with the most matching skills come first, then those with the highest score times idle fraction.
        """
        able: set[str] = set().union(*(self._by_skill.get(skill, ()) for skill in skills))
        leases = [self._leases[agent] for agent in able]
        leases = [
            lease for lease in leases if lease.holds(now) and lease.capabilities.resources.memory >= memory
        ]
        leases.sort(
            key=lambda candidate: (
                -len(candidate.skills & set(skills)),
                -candidate.promises(skills),
                candidate.agent,
            )
        )
        return leases[:MAX_FOUND]

    def sample(self, agent: str, now: float) -> list[Lease]:
        """Return up to `MAX_FOUND` other live leases as candidate neighbours: a fixed sample for each `agent`."""

        def hash_pair(lease: Lease) -> bytes:
            return hashlib.sha256((agent + lease.agent).encode()).digest()

        live = (lease for lease in self._leases.values() if lease.holds(now) and lease.agent != agent)
        return heapq.nsmallest(MAX_FOUND, live, key=hash_pair)

    def status(self, now: float) -> dict[str, Any]:
        """Return counts for display: live agents, agents by skill, and rejections by name."""
        live = {agent for agent, lease in self._leases.items() if lease.holds(now)}
        skills = {skill: len(agents & live) for skill, agents in sorted(self._by_skill.items())}
        return {"agents": len(live), "skills": skills, "refused": dict(self.refused)}

    def _summarize_page(self, turn: int) -> Send:
        """Return the summary message of a comparison."""
        page = turn % PAGES
        other = self._others[turn // PAGES % len(self._others)]
        return Send(other, "held", pack_message(page, b"".join(sorted(self._read_page(page)))))

    def _check_access(self, peer: str, kind: str) -> None:
        """Raise WrongKind, UnknownSender or WrongRole unless `peer` may send this kind of message.

        Registrations and lookups need a role in `ROLES`; the other kinds must come from another registry.
        """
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

    def _handle_register(self, peer: str, data: bytes, now: float) -> list[Send]:
        """Store a peer's own lease if it is new, and return its confirmation and the forwards to other registries.

        `data` is the output of `seal_lease`. Raises NoRoom if the peer is new and the registry is full.
        """
        lease = open_lease(data, now)
        if lease.agent != peer:
            raise refusals.UnknownSender(f"{peer} cannot register on behalf of {lease.agent}")
        if not self._has_capacity_for(peer):
            raise refusals.NoRoom(f"{MOST} agents are registered already")
        forwards = self._store_leases([lease])
        return [Send(peer, "registered", pack_message(lease.number)), *forwards]

    def _handle_lookup(self, peer: str, data: bytes, now: float) -> list[Send]:
        """Return the reply to a lookup: the matching leases, or a sample of neighbours if it names no skills."""
        lookup_id, skills, memory = read_lookup(data)
        leases = self.find(skills, memory, now) if skills else self.sample(peer, now)
        return [Send(peer, "found", pack_message(lookup_id, *(lease.data for lease in leases)))]

    def _handle_leases(self, peer: str, data: bytes, now: float) -> list[Send]:
        """Verify and store leases from another registry, and return forwards of the new ones to the remaining ones.

        `data` is a "leases" message (see `wire.py`).
        Raises Refusal, before storing any lease, if one is invalid or its agent may not register.
        """
        leases = [open_lease(one, now) for one in read_leases(data)]
        strangers = [lease.agent for lease in leases if not ROLES["register"] & set(self._roles(lease.agent))]
        if strangers:
            raise refusals.UnknownSender(
                f"{peer} forwarded leases for {strangers[0]}, which may not register"
            )
        return self._store_leases(leases, peer)

    def _handle_summary(self, peer: str, data: bytes, now: float) -> list[Send]:
        """Return messages with the leases that another registry's summary of one partition lacks.

        `data` is that summary, a "held" message (see `wire.py`).
        The opposite direction is repaired when this registry sends its own summary.
        """
        page, peer_pairs = read_held(data)
        missing = [lease.data for pair, lease in self._read_page(page).items() if pair not in peer_pairs]
        starts = range(0, len(missing), MAX_FOUND)
        return [Send(peer, "leases", pack_message(*missing[start : start + MAX_FOUND])) for start in starts]

    def _store_leases(self, leases: Sequence[Lease], came_from: str = "") -> list[Send]:
        """Store the leases that are newer than the known ones, and return forwards to all registries but `came_from`.

        Leases of new agents beyond `MOST` are skipped and counted as rejections.
        """
        new = []
        for lease in leases:
            current = self._leases.get(lease.agent)
            if current is not None and current.number >= lease.number:
                continue
            if not self._has_capacity_for(lease.agent):
                self.refused[refusals.NoRoom.name] += 1
                continue
            if current is not None:
                self._drop_lease(current)
            self._leases[lease.agent] = lease
            for skill in lease.skills:
                self._by_skill.setdefault(skill, set()).add(lease.agent)
            new.append(lease.data)
        if not new:
            return []
        return [Send(other, "leases", pack_message(*new)) for other in self._others if other != came_from]

    def _has_capacity_for(self, agent: str) -> bool:
        """Return whether this did:key is registered already, or another agent still fits."""
        return agent in self._leases or len(self._leases) < MOST

    def _drop_lease(self, lease: Lease) -> None:
        """Remove a stored lease and its entries in the skill index."""
        del self._leases[lease.agent]
        for skill in lease.skills:
            self._by_skill[skill].discard(lease.agent)
            if not self._by_skill[skill]:
                del self._by_skill[skill]

    def _read_page(self, page: int) -> dict[bytes, Lease]:
        """Return the leases in one hash partition, keyed by fingerprint: 8 bytes of agent hash and 8 of issue time."""
        digests = {agent: hashlib.sha256(agent.encode()).digest() for agent in self._leases}
        return {
            digest[:8] + self._leases[agent].number.to_bytes(8, "big"): self._leases[agent]
            for agent, digest in digests.items()
            if digest[-1] % PAGES == page
        }
