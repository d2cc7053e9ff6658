"""The side that asks: beacons of growing scope, until enough agents have bid; then awards, until enough have answered.

Iterative scope exploration (ISEP, section 5.4.2) is the expanding ring search of Lv et al., "Search and replication in
unstructured peer-to-peer networks" (ICS 2002): a small TTL first, a larger one where too few agents fit. The requester
goes on with the bid or answer that completes what it wants; it waits for absent ones as long as others took so far.
An agent that does not answer within twice the time it named is replaced by the next best, unless it reports
progress.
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
BIDS = 8  # to choose from; each further answer wants one more
CHOICE = 3  # with fewer, the search goes on while it finds more, unless a registry has named all there are,
NEAR = 4  # and up to this scope: a second bid is not worth the messages of a wider one
MOST_BIDS = 64  # per request
MOST_OPEN = 1024  # requests at a time
REMEMBERED = 4096  # choices that can still be rewarded
LATE = 3.0  # seconds for the first bid when no one else can be asked: an agent may have to be connected first
SILENCE = 5.0  # seconds for which a provider is awaited after it reported progress
SEARCH = 0.5  # share of the time to the deadline that the search for bids may take


@dataclass
class _Request:
    number: int
    requirements: Requirements
    payload: bytes
    deadline: float
    answers: int
    stage: int  # index into SCOPES of the beacon that is out
    search_until: float
    look_at: float  # when the time of this scope is over; infinite once there is nothing to wait for
    named: dict[str, tuple[str, ...]] = field(default_factory=dict)  # by a registry: did:key -> addresses
    asked_at: float = 0.0
    beacons: list[bytes] = field(default_factory=list)  # digests
    told: set[str] = field(default_factory=set)  # all that heard of it, where the beacon went no further
    heard: set[str] = field(default_factory=set)  # providers that have bid
    last_call: bool = False  # no one else can be asked: the first bid will do
    before: int = 0  # how many of them had before the last beacon
    bids: dict[str, Bid] = field(default_factory=dict)  # of them, those without an award
    waiting: dict[bytes, tuple[float, Choice]] = field(default_factory=dict)  # award -> until when, whom
    results: list[Result] = field(default_factory=list)

    @property
    def places(self) -> int:
        """Awards that are still to be made."""
        return self.answers - len(self.results) - len(self.waiting)

    @property
    def bids_wanted(self) -> int:
        """With so many to choose from, no more are waited for."""
        return BIDS + self.answers - 1

    @property
    def settled(self) -> bool:
        """Whether there is enough to choose from, and no reason to wait for more."""
        all_in = len(self.heard) >= self.bids_wanted or (bool(self.told) and self.told <= self.heard)
        return (all_in or self.last_call) and len(self.bids) >= self.places

    def widens(self, now: float) -> bool:
        """Whether a larger scope is worth its messages, and there is one, and time for it."""
        if self.stage + 1 == len(SCOPES) or now >= self.search_until:
            return False
        if self.requirements.agent:
            return not self.beacons
        little = len(self.heard) < CHOICE + self.answers - 1 and len(self.heard) > self.before
        near = SCOPES[self.stage + 1] <= NEAR
        return len(self.bids) < self.places or (little and near and not self.named)


class Requester:
    """The requests of one agent.

    Parameters
    ----------
    did, private_key : of the agent
    router : chooses among bids
    addresses : where the agent can be reached now
    """

    def __init__(
        self, did: str, private_key: bytes, router: Router, addresses: Callable[[], Sequence[str]]
    ) -> None:
        self._addresses = addresses
        self._did = did
        self._key = private_key
        self._router = router
        self._last = 0  # number of the last beacon
        self._requests: dict[int, _Request] = {}
        self._beacons: dict[bytes, int] = {}  # digest -> request
        self._awards: dict[bytes, int] = {}  # digest of an award that is waited for -> request
        self._answered: OrderedDict[bytes, Choice] = OrderedDict()  # award -> what can still be rewarded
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
        """The number of a new request.

        Parameters
        ----------
        deadline : seconds since 1970, for the answers.
        answers : wanted, each of another agent.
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
        number = self._next_number(now)
        stage = _first_stage(requirements)
        search_until = now + SEARCH * (deadline - now)
        begin = min(now + delay, search_until)
        self._requests[number] = _Request(
            number, requirements, payload, deadline, answers, stage, search_until, begin
        )
        return number

    def name(self, number: int, agents: Mapping[str, tuple[str, ...]], now: float) -> None:
        """A registry has named agents that may solve a request: did:key -> addresses. They are told with the first
        beacon, which leaves with the next `wake`."""
        request = self._requests.get(number)
        if request is not None and not request.beacons:
            request.named = {did: where for did, where in agents.items() if did != self._did}
            request.stage, request.last_call = _first_stage(request.requirements), False
            request.look_at = now

    def wake_at(self) -> float | None:
        """When `wake` is to be called next; None while nothing is asked."""
        return min(map(_due, self._requests.values()), default=None)

    def wake(self, now: float, neighbours: Mapping[str, Profile]) -> list[Action]:
        """Do what is due by now."""
        actions: list[Action] = []
        for request in [request for request in self._requests.values() if _due(request) <= now]:
            for award in [award for award, (until, _) in request.waiting.items() if until <= now]:
                self._missed(request, award)
            if request.deadline <= now:
                actions += self._finish(request)
                continue
            if request.look_at <= now:
                actions += self._look_further(request, now, neighbours)
            actions += self._proceed(request, now)
        return actions

    def bid(self, peer: str, data: bytes, now: float) -> list[Action]:
        """Take the bid of that agent. Raises Refusal where it is malformed, repeated, another agent's, or belongs to no
        open request."""
        bid = open_bid(data)
        if bid.provider != peer:
            raise refusals.UnknownSender(f"{peer} sent a bid that belongs to {bid.provider}")
        number = self._beacons.get(bid.beacon)
        if number is None:
            raise NotAsked(f"the bid from {bid.provider} matches no open request")
        request = self._requests[number]
        if request.requirements.agent not in ("", bid.provider):
            raise NotAsked(f"the request is for another agent than {bid.provider}")
        if bid.provider in request.heard:
            raise refusals.Replayed(f"{bid.provider} has bid before")
        if len(request.heard) >= MOST_BIDS:
            raise refusals.TooMany(f"{MOST_BIDS} agents have bid already")
        if bid.beacon == request.beacons[-1]:
            self._round_trip.measured(now - request.asked_at, SCOPES[request.stage])
        request.heard.add(bid.provider)
        request.bids[bid.provider] = bid
        return self._proceed(request, now)

    def answered(self, data: bytes, now: float) -> list[Action]:
        """Take an answer. Raises Refusal where it is malformed, or not waited for of its author."""
        result = open_answer(data)
        request = self._find_awaiting(result.award, result.provider)
        if result.done:
            del self._awards[result.award]
            self._answered[result.award] = request.waiting.pop(result.award)[1]
            if len(self._answered) > REMEMBERED:
                self._answered.popitem(last=False)
            request.results.append(result)
        else:
            self._missed(request, result.award)
        return self._proceed(request, now)

    def progressed(self, peer: str, data: bytes, now: float) -> list[Action]:
        """Take a provider's progress and keep waiting for it, up to the deadline. Raises Refusal as `answered`."""
        award, payload = unpack_progress(data)
        request = self._find_awaiting(award, peer)
        until, choice = request.waiting[award]
        request.waiting[award] = max(until, now + SILENCE), choice
        return [Progress(request.number, payload)] if payload else []

    def _find_awaiting(self, award: bytes, provider: str) -> _Request:
        number = self._awards.get(award)
        request = None if number is None else self._requests[number]
        if request is None or request.waiting[award][1].bid.provider != provider:
            raise NotAsked(f"{provider} was not asked for this answer, or is too late")
        return request

    def reward(self, award: bytes, value: float) -> Bid:
        """Tell the router what an answer was worth, 0 to 1; the bid that promised it.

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

    def _look_further(self, request: _Request, now: float, neighbours: Mapping[str, Profile]) -> list[Action]:
        """The next scope in which there is an agent to ask, if this one had too few that fit."""
        request.look_at = math.inf
        while request.widens(now):
            request.stage += 1
            scope = SCOPES[request.stage]
            number = self._next_number(now) if request.beacons else request.number
            wanted = request.requirements
            where = self._addresses()
            beacon, hop = seal_beacon(
                self._key, number, request.number, request.deadline, scope, wanted, where
            )
            near = next_hops(beacon, 0, self._did, self._did, neighbours, request.bids_wanted)
            told: dict[str, tuple[str, ...]] = {did: () for did in near}
            if not request.beacons:
                told |= request.named
            if wanted.agent:
                told = {wanted.agent: request.named.get(wanted.agent, ())}
            if told:
                request.beacons.append(digest_of(beacon.data))
                self._beacons[request.beacons[-1]] = request.number
                request.told = set(told) if scope == 1 else set()
                request.asked_at, request.before = now, len(request.heard)
                request.look_at = min(now + self._round_trip.patience(scope), request.search_until)
                wire = pack_beacon(hop, beacon.data)
                return [Send(did, "beacon", wire, where) for did, where in told.items()]
        if not request.heard and not request.last_call:
            request.last_call = True  # without any beacon: a registry may still name agents
            request.look_at = min(now + (LATE if request.beacons else 2 * LATE), request.search_until)
        return []

    def _proceed(self, request: _Request, now: float) -> list[Action]:
        """Award as many tasks as answers are missing, once there is a choice; finish where all is done."""
        if len(request.results) == request.answers:
            return self._finish(request)
        if request.places <= 0 or (request.look_at < math.inf and not request.settled):
            return []
        request.look_at = math.inf
        if request.widens(now):
            request.look_at = now  # `wake` widens the search
            return []
        if not request.bids:
            return [] if request.waiting else self._finish(request)
        ranked = self._router.rank(request.requirements, list(request.bids.values()), request.deadline - now)
        told = Awarded(request.number, tuple(choice.bid for choice in ranked), request.places)
        return [told, *(self._award(request, choice, now) for choice in ranked[: request.places])]

    def _award(self, request: _Request, choice: Choice, now: float) -> Action:
        del request.bids[choice.bid.provider]
        data = seal_award(self._key, choice.bid, request.payload)
        award = digest_of(data)
        until = now + 2 * choice.bid.terms.seconds + self._round_trip.patience(2)
        request.waiting[award] = until, choice
        self._awards[award] = request.number
        return Send(choice.bid.provider, "award", data)

    def _missed(self, request: _Request, award: bytes) -> None:
        """Its provider gave up, or did not answer in time."""
        del self._awards[award]
        self._router.learn(request.waiting.pop(award)[1], None)

    def _finish(self, request: _Request) -> list[Action]:
        for award in list(request.waiting):
            self._missed(request, award)
        for digest in request.beacons:
            del self._beacons[digest]
        del self._requests[request.number]
        return [Finished(request.number, tuple(request.results))]

    def _next_number(self, now: float) -> int:
        self._last = max(self._last + 1, round(now * 1000))
        return self._last


def _first_stage(requirements: Requirements) -> int:
    """The stage before the first beacon: an urgent one goes further."""
    return 0 if requirements.urgency == 2 else -1


def _due(request: _Request) -> float:
    """When something is to be done about a request."""
    return min(request.deadline, request.look_at, *(until for until, _ in request.waiting.values()))
