"""The requester's side of the protocol: beacons of growing scope until enough agents bid, then awards.

Iterative scope exploration (ISEP, section 5.4.2) is the expanding ring search of Lv et al., "Search and replication
in unstructured peer-to-peer networks" (ICS 2002): a small TTL first, and a larger one if too few agents match. The
requester proceeds as soon as it has enough bids or answers, and its timeouts follow the observed round-trip times. A
provider that does not answer within twice its estimated time is replaced by the next best, unless it reports
progress. Until a replacement is found, its answer is accepted for `SILENCE` more seconds.
"""

from __future__ import annotations

import math
from collections import OrderedDict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from symphony_fl import refusals
from symphony_fl.society.actions import Action, Awarded, Finished, Progress, Send
from symphony_fl.society.beacons.beacon import pack_beacon, seal_beacon
from symphony_fl.society.beacons.contract import (
    Bid,
    Result,
    check_payload,
    digest_of,
    open_answer,
    open_bid,
    seal_award,
    unpack_progress,
)
from symphony_fl.society.beacons.relay import next_hops
from symphony_fl.society.beacons.round_trip import RoundTrip
from symphony_fl.society.matching import Profile
from symphony_fl.society.refusals import NotAsked
from symphony_fl.society.requirements import Requirements
from symphony_fl.society.routing.router import Choice, Router

SCOPES = (1, 2, 4, 6, 8)
BIDS = 8  # bids to collect, plus one for each further answer
CHOICE = 3  # with fewer bids, widen while that finds more, unless a registry has named the candidates
NEAR = 4  # the widest scope for that: an extra bid does not justify a wider search
MOST_BIDS = 64  # per request
MOST_OPEN = 1024  # maximum open requests
REMEMBERED = 4096  # choices that can still be rewarded
LATE = 3.0  # seconds to await a first bid when the search is exhausted; a connection may need setting up
SILENCE = 5.0  # seconds for which a provider is awaited after it reported progress or became overdue
SEARCH = 0.5  # share of the time to the deadline that the search for bids may take


@dataclass
class _Request:
    number: int
    requirements: Requirements
    payload: bytes
    deadline: float
    answers: int
    stage: int  # index into SCOPES of the current beacon
    search_until: float
    widen_at: float  # timeout of the current scope; infinite when not waiting for bids
    named: dict[str, tuple[str, ...]] = field(default_factory=dict)  # by a registry: did:key -> addresses
    asked_at: float = 0.0
    beacons: list[bytes] = field(default_factory=list)  # digests
    notified: set[str] = field(default_factory=set)  # recipients of a beacon with scope 1
    bidders: set[str] = field(default_factory=set)
    last_call: bool = False  # the search is exhausted, so the first bid suffices
    previous_bidders: int = 0  # number of bidders before the last beacon
    bids: dict[str, Bid] = field(default_factory=dict)  # bids that have not been awarded
    waiting: dict[bytes, tuple[float, Choice]] = field(default_factory=dict)  # award -> (timeout, choice)
    overdue: list[bytes] = field(default_factory=list)  # awards in `waiting` to replace, oldest first
    results: list[Result] = field(default_factory=list)

    @property
    def awards_needed(self) -> int:
        """The number of awards still to be made, including replacements for overdue ones."""
        return self.answers - len(self.results) - len(self.waiting) + len(self.overdue)

    def clear_overdue(self, award: bytes) -> None:
        """Stop seeking a replacement for the award with this digest, if it is overdue."""
        if award in self.overdue:
            self.overdue.remove(award)

    @property
    def bids_wanted(self) -> int:
        """The number of bids at which the requester stops waiting."""
        return BIDS + self.answers - 1

    @property
    def has_enough_bids(self) -> bool:
        """Whether to stop waiting for bids: the open ones cover the missing awards, and no more are expected.

        That is when `bids_wanted` agents or all directly asked ones have bid, or the search is exhausted.
        """
        all_in = len(self.bidders) >= self.bids_wanted or (
            bool(self.notified) and self.notified <= self.bidders
        )
        return (all_in or self.last_call) and len(self.bids) >= self.awards_needed

    def should_widen(self, now: float) -> bool:
        """Return whether to send a beacon with the next larger hop limit, if there is one and search time remains.

        That needs too few bids for the missing awards, or few bidders whose count is still growing within `NEAR` hops.
        A request for one specific agent gets only one beacon.
        """
        if self.stage + 1 == len(SCOPES) or now >= self.search_until:
            return False
        if self.requirements.agent:
            return not self.beacons
        few_and_growing = (
            len(self.bidders) < CHOICE + self.answers - 1 and len(self.bidders) > self.previous_bidders
        )
        near = SCOPES[self.stage + 1] <= NEAR
        return len(self.bids) < self.awards_needed or (few_and_growing and near and not self.named)


class Requester:
    """The requests of one agent.

    Parameters
    ----------
    did, private_key : the agent's identity
    router : ranks the bids
    addresses : returns the agent's current addresses
    """

    def __init__(
        self, did: str, private_key: bytes, router: Router, addresses: Callable[[], Sequence[str]]
    ) -> None:
        self._addresses = addresses
        self._did = did
        self._key = private_key
        self._router = router
        self._last_number = 0  # number of the last beacon
        self._requests: dict[int, _Request] = {}
        self._beacons: dict[bytes, int] = {}  # digest -> request
        self._awards: dict[bytes, int] = {}  # digest of a pending award -> request
        self._answered: OrderedDict[bytes, Choice] = OrderedDict()  # choices that can be rewarded
        self._round_trip = RoundTrip()

    def ask(
        self,
        requirements: Requirements,
        payload: bytes,
        deadline: float,
        now: float,
        answers: int = 1,
        delay: float = 0.0,
    ) -> int:
        """Open a request to have the task `payload` solved, and return its id. `wake` sends its beacons.

        Parameters
        ----------
        deadline : seconds since 1970, for the answers.
        answers : the number of answers wanted, from different agents.
        delay : seconds until its first beacon, unless `name` is called before.

        Raises
        ------
        ValueError
            The payload is too long, the deadline is over, or too many requests are open.
        """
        check_payload(payload)
        if not 1 <= answers <= MOST_BIDS:
            raise ValueError(f"answers = {answers}: must be 1 to {MOST_BIDS}")
        if deadline <= now:
            raise ValueError(f"deadline: must be in the future, but passed {now - deadline:.1f} s ago")
        if len(self._requests) >= MOST_OPEN:
            raise ValueError(f"reached the limit of {MOST_OPEN} open requests")
        request_id = self._next_number(now)
        stage = _first_stage(requirements)
        search_until = now + SEARCH * (deadline - now)
        begin = min(now + delay, search_until)
        self._requests[request_id] = _Request(
            request_id, requirements, payload, deadline, answers, stage, search_until, begin
        )
        return request_id

    def name(self, number: int, agents: Mapping[str, tuple[str, ...]], now: float) -> None:
        """Add a registry's candidates, did:key -> addresses, to the recipients of request `number`'s first beacon.

        The next `wake` sends it. Does nothing if the request has ended or has already sent a beacon.
        """
        request = self._requests.get(number)
        if request is not None and not request.beacons:
            request.named = {did: addresses for did, addresses in agents.items() if did != self._did}
            request.stage = _first_stage(request.requirements)
            request.last_call = False
            request.widen_at = now

    def wake_at(self) -> float | None:
        """Return the time at which `wake` is next due, or None without open requests."""
        return min(map(_find_next_timeout, self._requests.values()), default=None)

    def wake(self, now: float, neighbours: Mapping[str, Profile]) -> list[Action]:
        """Handle due timeouts, and return the resulting actions.

        Marks late providers as overdue and drops them at their next timeout, ends requests at their deadline, sends
        further beacons through `neighbours`, and awards tasks.
        """
        actions: list[Action] = []
        for request in [request for request in self._requests.values() if _find_next_timeout(request) <= now]:
            for award in [award for award, (until, _) in request.waiting.items() if until <= now]:
                if award in request.overdue:
                    self._record_miss(request, award)
                else:
                    request.overdue.append(award)
                    request.waiting[award] = now + SILENCE, request.waiting[award][1]
            if request.deadline <= now:
                actions += self._finish(request)
                continue
            if request.widen_at <= now:
                actions += self._widen_search(request, now, neighbours)
            actions += self._advance(request, now)
        return actions

    def bid(self, peer: str, data: bytes, now: float) -> list[Action]:
        """Record a peer's bid from `seal_bid`, and return the award actions if enough bids have now arrived.

        Raises Refusal if it is malformed, repeated, another agent's, beyond `MOST_BIDS`, or for no open request.
        """
        bid = open_bid(data)
        if bid.provider != peer:
            raise refusals.UnknownSender(f"{peer} sent a bid that belongs to {bid.provider}")
        request_id = self._beacons.get(bid.beacon)
        if request_id is None:
            raise NotAsked(f"the bid from {bid.provider} matches no open request")
        request = self._requests[request_id]
        if request.requirements.agent not in ("", bid.provider):
            raise NotAsked(f"the request is for another agent than {bid.provider}")
        if bid.provider in request.bidders:
            raise refusals.Replayed(f"{bid.provider} has bid before")
        if len(request.bidders) >= MOST_BIDS:
            raise refusals.TooMany(f"{MOST_BIDS} agents have bid already")
        if bid.beacon == request.beacons[-1]:
            self._round_trip.measured(now - request.asked_at, SCOPES[request.stage])
        request.bidders.add(bid.provider)
        request.bids[bid.provider] = bid
        return self._advance(request, now)

    def answered(self, data: bytes, now: float) -> list[Action]:
        """Record a signed answer, and return the actions that finish its request or replace a provider that gave up.

        `data` is the output of `seal_answer`.
        Raises NotAsked unless the answer is expected from its author, or the errors of `open_answer`.
        """
        result = open_answer(data)
        request = self._find_awaiting(result.award, result.provider)
        if result.done:
            del self._awards[result.award]
            request.clear_overdue(result.award)
            self._answered[result.award] = request.waiting.pop(result.award)[1]
            if len(self._answered) > REMEMBERED:
                self._answered.popitem(last=False)
            request.results.append(result)
        else:
            self._record_miss(request, result.award)
        return self._advance(request, now)

    def progressed(self, peer: str, data: bytes, now: float) -> list[Action]:
        """Extend a provider's timeout to at least `SILENCE` seconds from now, and return its partial answer, if any.

        `data` is the output of `pack_progress`. The request's deadline still applies.
        Raises Refusal if the message is invalid or not expected from `peer`.
        """
        award, payload = unpack_progress(data)
        request = self._find_awaiting(award, peer)
        until, choice = request.waiting[award]
        request.waiting[award] = max(until, now + SILENCE), choice
        request.clear_overdue(award)
        return [Progress(request.number, payload)] if payload else []

    def _find_awaiting(self, award: bytes, provider: str) -> _Request:
        """Return the request that awaits `provider`'s answer to an award. Raises NotAsked if there is none."""
        request_id = self._awards.get(award)
        request = None if request_id is None else self._requests[request_id]
        if request is None or request.waiting[award][1].bid.provider != provider:
            raise NotAsked(f"{provider} was not asked for this answer, or is too late")
        return request

    def reward(self, award: bytes, value: float) -> Bid:
        """Report an answer's reward, 0 to 1, to the router, and return the bid that won its task.

        `award` is the digest that identifies the answer, `Result.award`.

        Raises
        ------
        KeyError
            The answer was rewarded before, or is too old.
        ValueError
            The value is out of range.
        """
        if not 0 <= value <= 1:
            raise ValueError(f"reward = {value}: must be 0 to 1")
        choice = self._answered.pop(award)
        self._router.learn(choice, value)
        return choice.bid

    def _widen_search(self, request: _Request, now: float, neighbours: Mapping[str, Profile]) -> list[Action]:
        """Return the sends of a beacon with the next hop limit that has recipients, if too few agents have bid.

        Also sets the time of the next attempt. If the search ends without any bid, it waits once more for a late one.
        """
        request.widen_at = math.inf
        while request.should_widen(now):
            request.stage += 1
            scope = SCOPES[request.stage]
            beacon_number = self._next_number(now) if request.beacons else request.number
            requirements = request.requirements
            addresses = self._addresses()
            beacon, hop = seal_beacon(
                self._key, beacon_number, request.number, request.deadline, scope, requirements, addresses
            )
            near = next_hops(beacon, 0, self._did, self._did, neighbours, request.bids_wanted)
            recipients: dict[str, tuple[str, ...]] = {did: () for did in near}
            if not request.beacons:
                recipients |= request.named
            if requirements.agent:
                recipients = {requirements.agent: request.named.get(requirements.agent, ())}
            if recipients:
                request.beacons.append(digest_of(beacon.data))
                self._beacons[request.beacons[-1]] = request.number
                request.notified = set(recipients) if scope == 1 else set()
                request.asked_at = now
                request.previous_bidders = len(request.bidders)
                request.widen_at = min(now + self._round_trip.patience(scope), request.search_until)
                wire = pack_beacon(hop, beacon.data)
                return [Send(did, "beacon", wire, addresses) for did, addresses in recipients.items()]
        if not request.bidders and not request.last_call:
            request.last_call = True  # without any beacon: a registry may still name agents
            request.widen_at = min(now + (LATE if request.beacons else 2 * LATE), request.search_until)
        return []

    def _advance(self, request: _Request, now: float) -> list[Action]:
        """Return the actions that award the task to the best-ranked bids, or finish a complete or exhausted request.

        Return none while bids or answers are awaited. If a wider search is needed, it is made due for the next `wake`.
        """
        if len(request.results) == request.answers:
            return self._finish(request)
        if request.awards_needed <= 0 or (request.widen_at < math.inf and not request.has_enough_bids):
            return []
        request.widen_at = math.inf
        if request.should_widen(now):
            request.widen_at = now  # `wake` widens the search
            return []
        if not request.bids:
            return [] if request.waiting else self._finish(request)
        unassigned = request.awards_needed - len(request.overdue)
        spare_bids = max(0, len(request.bids) - unassigned)
        for award in request.overdue[:spare_bids]:  # each is replaced below
            self._record_miss(request, award)
        ranked = self._router.rank(request.requirements, list(request.bids.values()), request.deadline - now)
        awarded = Awarded(request.number, tuple(choice.bid for choice in ranked), request.awards_needed)
        return [
            awarded,
            *(self._award_task(request, choice, now) for choice in ranked[: request.awards_needed]),
        ]

    def _award_task(self, request: _Request, choice: Choice, now: float) -> Action:
        """Sign an award for a bid, and return its send action.

        The answer is awaited for twice the bid's estimated time plus a round-trip timeout.
        """
        del request.bids[choice.bid.provider]
        data = seal_award(self._key, choice.bid, request.payload)
        award = digest_of(data)
        until = now + 2 * choice.bid.terms.seconds + self._round_trip.patience(2)
        request.waiting[award] = until, choice
        self._awards[award] = request.number
        return Send(choice.bid.provider, "award", data)

    def _record_miss(self, request: _Request, award: bytes) -> None:
        """Stop awaiting an award whose provider gave up or timed out, and report it to the router as unanswered."""
        del self._awards[award]
        request.clear_overdue(award)
        self._router.learn(request.waiting.pop(award)[1], None)

    def _finish(self, request: _Request) -> list[Action]:
        """Close a request and return its `Finished` action. The router learns that pending awards were not answered."""
        for award in list(request.waiting):
            self._record_miss(request, award)
        for digest in request.beacons:
            del self._beacons[digest]
        del self._requests[request.number]
        return [Finished(request.number, tuple(request.results))]

    def _next_number(self, now: float) -> int:
        """Allocate a strictly increasing beacon id: the time in milliseconds, or one above the last id."""
        self._last_number = max(self._last_number + 1, round(now * 1000))
        return self._last_number


def _first_stage(requirements: Requirements) -> int:
    """Return the index in `SCOPES` before the first beacon's: -1, or 0 so that an urgent request starts wider."""
    return 0 if requirements.urgency == 2 else -1


def _find_next_timeout(request: _Request) -> float:
    """Return the time of a request's next timeout."""
    return min(request.deadline, request.widen_at, *(until for until, _ in request.waiting.values()))
