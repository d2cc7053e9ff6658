"""One agent of the society, which relays beacons, bids on them and sends requests.

The core is sans-IO: it takes messages and the current time, and returns actions. The same code therefore runs for a
thousand agents in one process (`in_memory.py`) and on devices.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Sequence

from symphony_fl import refusals
from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.refusals import Refusal
from symphony_fl.society.actions import Action, Send
from symphony_fl.society.beacons.beacon import BEACON_LIMIT, open_beacon, pack_beacon, unpack_beacon
from symphony_fl.society.beacons.beacon_log import BeaconLog, OpenBeacon
from symphony_fl.society.beacons.contract import Bid
from symphony_fl.society.beacons.provider import Offer, Provider
from symphony_fl.society.beacons.rate_limit import RateLimit
from symphony_fl.society.beacons.relay import next_hops
from symphony_fl.society.beacons.requester import Requester
from symphony_fl.society.discovery.directory import Directory
from symphony_fl.society.discovery.lease import Lease
from symphony_fl.society.discovery.registry import Registry
from symphony_fl.society.matching import Profile
from symphony_fl.society.refusals import TooFast
from symphony_fl.society.requirements import Requirements
from symphony_fl.society.routing.router import Router

PEER_RATE = 200.0  # messages per second from one agent, of any author
PEER_BURST = 1000.0
MAX_PEERS = 4096  # maximum peers tracked by the rate limiter
DEGREE = 8  # neighbours that an agent chooses among those a registry names
MEET = 60.0  # seconds between neighbour lookups
ALONE = 5.0  # the same while alone or expecting agents
LOOKUP = 0.5  # seconds that a request waits for a registry


class Member:
    """One agent's protocol core. Its methods take `now` as Unix time.

    Parameters
    ----------
    private_key : 32 raw bytes
    offer : returns this agent's terms for a task
    router : ranks the bids on this agent's requests
    admits : returns whether a did:key is a member
    addresses : returns this agent's current addresses
    directory : this agent's side of discovery; without it, the caller keeps `neighbours` up to date
    registry : the registry that this agent hosts, if any
    open_beacon : see `BeaconLog`

    Attributes
    ----------
    neighbours : did:key -> its advertised skills.
    scores : did:key -> skill -> held-out score, as the last lookup of neighbours found them.
    refused : rejection counts by error name.
    registry : the hosted registry, if any.
    """

    def __init__(
        self,
        private_key: bytes,
        offer: Offer,
        router: Router,
        admits: Callable[[str], bool],
        *,
        addresses: Callable[[], Sequence[str]] = tuple,
        directory: Directory | None = None,
        registry: Registry | None = None,
        open_beacon: OpenBeacon = open_beacon,
    ) -> None:
        self.did = did_from_public_key(public_key_of(private_key))
        self.neighbours: dict[str, Profile] = {}
        self.scores: dict[str, dict[str, float]] = {}
        self.refused: Counter[str] = Counter()
        self._admits = admits
        self._peers = RateLimit(PEER_RATE, PEER_BURST, MAX_PEERS)
        self._log = BeaconLog(admits, open_beacon)
        self._provider = Provider(self.did, private_key, offer)
        self._requester = Requester(self.did, private_key, router, addresses)
        self._directory = directory
        self.registry = registry
        self._next_neighbour_lookup = 0.0
        self._expected: frozenset[str] = frozenset()
        self._expected_until = 0.0
        self._unsent: list[Action] = []  # returned by the next `wake`
        self._receivers = {
            "beacon": self._handle_beacon,
            "proof": self._handle_proof,
            "bid": self._handle_bid,
            "award": self._handle_award,
            "answer": self._handle_answer,
            "progress": self._requester.progressed,
            "registered": self._handle_registered,
            "found": self._handle_found,
        }

    @property
    def remembered(self) -> int:
        """The number of beacons stored for duplicate detection."""
        return len(self._log)

    def receive(self, peer: str, kind: str, data: bytes, now: float) -> list[Action]:
        """Dispatch a message from the did:key `peer` by its `kind`, and return the resulting actions.

        `kind` and `data` are those of the sender's `Send` action.
        Messages from non-members, beyond the rate limit or otherwise invalid are counted by name and return none.
        """
        try:
            if not self._admits(peer):
                raise refusals.UnknownSender(f"{peer} is not a member")
            if not self._peers.take(peer, now):
                raise TooFast(f"messages from {peer} exceed the rate limit")
            if kind in self._receivers:
                return self._receivers[kind](peer, data, now)
            if self.registry is None:
                raise refusals.WrongKind(f"unknown message kind {kind[:40]!r}")
            return list(self.registry.receive(peer, kind, data, now))
        except Refusal as error:
            self.refused[error.name] += 1
            return []

    def ask(
        self, requirements: Requirements, payload: bytes, deadline: float, now: float, answers: int = 1
    ) -> int:
        """Open a request to have the task `payload` solved by the Unix time `deadline`, and return its number.

        The next `wake` sends its messages. See `Requester.ask`.
        """
        if self._directory is None:
            return self._requester.ask(requirements, payload, deadline, now, answers)
        cached = self._directory.known(requirements.skills, now)
        delay = LOOKUP if cached is None else 0.0
        request_id = self._requester.ask(requirements, payload, deadline, now, answers, delay)
        if cached is None:
            self._look_up(requirements.skills, request_id, now)
        else:
            self._requester.name(request_id, _map_addresses(cached), now)
        return request_id

    def wake_at(self) -> float | None:
        """Return the time at which `wake` is next due, or None if nothing is pending."""
        parts = (self._requester, self._directory, self.registry)
        times = [part.wake_at() for part in parts if part is not None]
        if self._directory is not None:
            times.append(self._next_neighbour_lookup)
        return 0.0 if self._unsent else min((when for when in times if when is not None), default=None)

    def wake(self, now: float) -> list[Action]:
        """Run the timers that are due, and return the pending actions."""
        is_expecting = now < self._expected_until and not self.scores.keys() >= self._expected
        if self._directory is not None:
            if self._next_neighbour_lookup <= now:
                self._next_neighbour_lookup = now + (MEET if self.neighbours and not is_expecting else ALONE)
                self._look_up((), 0, now)
            self._unsent += self._directory.wake(now)
        if self.registry is not None and self.registry.wake_at() <= now:
            # A lease that came before its agent was known here has been rejected.
            self._unsent += self.registry.wake(now, is_urgent=is_expecting)
        actions = self._unsent + self._requester.wake(now, self.neighbours)
        self._unsent = []
        return actions

    def expect_agents(self, dids: Collection[str], now: float) -> list[Action]:
        """Look up neighbours now, and often until these new members are found or `MEET` seconds have passed.

        A member registers only after its first evaluation. Return the actions of `wake`.
        """
        pending = self._expected if now < self._expected_until else frozenset()
        self._expected = pending.union(dids) - {self.did}
        self._expected_until = now + MEET
        self._next_neighbour_lookup = now
        return self.wake(now)

    def changed(self, now: float) -> list[Action]:
        """Renew the registration after this agent's capabilities have changed, and return the actions of `wake`."""
        if self._directory is not None:
            self._directory.expire()
        return self.wake(now)

    def answer(
        self, award: bytes, payload: bytes, adapter: bytes = b"", *, done: bool = True
    ) -> list[Action]:
        """End an awarded task and return the action that sends its signed answer; see `Provider.answer`.

        `award` is the task's `Award.digest`, `payload` the answer, and `adapter` the 16-byte digest of the adapter that
        answered, or empty. `done=False` abandons the task.
        """
        return self._provider.answer(award, payload, adapter, done=done)

    def report_progress(self, award: bytes, payload: bytes) -> list[Action]:
        """Return the action that sends a partial answer to the requester, or none if the task has ended.

        `award` is the task's `Award.digest`. `payload` is the partial answer, or empty to only send a heartbeat.
        """
        return self._provider.report_progress(award, payload)

    def reward(self, award: bytes, value: float) -> Bid:
        """Report an answer's reward, 0 to 1, to the router, and return its bid; see `Requester.reward`.

        `award` is the digest that identifies the answer, `Result.award`.
        """
        return self._requester.reward(award, value)

    # --- beacons, bids, awards and answers

    def _handle_beacon(self, peer: str, data: bytes, now: float) -> list[Action]:
        """Validate a task announcement, and return this agent's bid, if any, and the forwards to neighbours.

        `data` is the output of `pack_beacon`.
        Duplicates and the agent's own beacons are ignored. One that conflicts with an earlier beacon bans its author.
        """
        if len(data) > BEACON_LIMIT:
            raise refusals.Oversized(f"the beacon has {len(data)} bytes; the limit is {BEACON_LIMIT}")
        hop, statement = unpack_beacon(data)
        try:
            beacon = self._log.accept(hop, statement, now)
        except refusals.Equivocation:
            proof = pack([1, self._log.contradicted(statement), statement])
            self.refused[refusals.Equivocation.name] += 1
            return self._handle_proof(peer, proof, now)
        if beacon is None or beacon.author == self.did:
            return []
        onward = pack_beacon(hop.next(), statement)
        recipients = next_hops(beacon, hop.count, self.did, peer, self.neighbours)
        return [*self._provider.consider(beacon, now), *(Send(did, "beacon", onward) for did in recipients)]

    def _handle_proof(self, peer: str, data: bytes, now: float) -> list[Action]:
        """Ban the author of two conflicting beacons, and forward the proof to the neighbours once.

        `data` is the proof: the packed list [1, signed beacon, signed beacon].
        """
        fields = unpack(data, "proof of equivocation", 1)
        if len(fields) != 3 or not all(isinstance(part, bytes) for part in fields[1:]):
            raise refusals.Malformed("proof of equivocation: must contain two statements")
        if not self._log.convict(fields[1], fields[2], now):
            return []
        return [Send(did, "proof", data) for did in self.neighbours if did != peer]

    def _handle_bid(self, peer: str, data: bytes, now: float) -> list[Action]:
        """Record `peer`'s bid on a request of this agent, and return any awards to send; see `Requester.bid`."""
        return self._requester.bid(peer, data, now)

    def _handle_award(self, peer: str, data: bytes, now: float) -> list[Action]:
        """Accept an award to this agent, and return the action that starts its task; see `Provider.awarded`."""
        return self._provider.awarded(data, now)

    def _handle_answer(self, peer: str, data: bytes, now: float) -> list[Action]:
        """Record an answer to a request of this agent, and return the next actions; see `Requester.answered`."""
        return self._requester.answered(data, now)

    # --- discovery

    def _look_up(self, skills: Sequence[str], request: int, now: float) -> None:
        """Queue a lookup for a request, or for neighbours if `request` is 0."""
        assert self._directory is not None
        self._unsent += self._directory.look_up(skills, 0, request, now)

    def _handle_registered(self, peer: str, data: bytes, now: float) -> list[Action]:
        """Pass a registry's confirmation of the lease to the directory. Raises WrongKind without a directory."""
        if self._directory is None:
            raise refusals.WrongKind("this agent did not register")
        self._directory.taken(peer, data, now)
        return []

    def _handle_found(self, peer: str, data: bytes, now: float) -> list[Action]:
        """Handle a lookup's reply: send a request's first beacon to its candidates, or replace the neighbours.

        A reply about neighbours sets `scores`, and at most `DEGREE` `neighbours`. Non-members are ignored.
        """
        if self._directory is None:
            raise refusals.WrongKind("this agent has no lookup open")
        request, returned_leases = self._directory.found(peer, data, now)
        leases = [lease for lease in returned_leases if self._admits(lease.agent)]
        if request:
            self._requester.name(request, _map_addresses(leases), now)
            return self.wake(now)
        self.scores = {
            lease.agent: {one.skill: one.score for one in lease.capabilities.skills} for lease in leases
        }
        others = [lease for lease in leases if lease.agent != self.did]
        self.neighbours = {lease.agent: Profile(lease.skills) for lease in others[:DEGREE]}
        return []


def _map_addresses(leases: Sequence[Lease]) -> dict[str, tuple[str, ...]]:
    """Return each lease's addresses by its agent's did:key."""
    return {lease.agent: lease.addresses for lease in leases}
