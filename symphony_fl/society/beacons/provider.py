"""The side that solves: bids on beacons that suit it, and takes the tasks it was awarded.

Only who asked can award, only on a bid of this agent, and once. So no stranger can make it work.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from symphony_fl import refusals
from symphony_fl.society.actions import Action, Send, Work
from symphony_fl.society.beacons.beacon import Beacon
from symphony_fl.society.beacons.contract import (
    Terms,
    digest_of,
    open_award,
    pack_progress,
    seal_answer,
    seal_bid,
)
from symphony_fl.society.refusals import NotOffered
from symphony_fl.society.requirements import Requirements

HOLDS = 60.0  # seconds for which a bid holds
MOST = 1024  # bids that hold at a time, and tasks under way

Offer = Callable[[Requirements, float], Terms | None]
"""Requirements and the seconds left -> on what terms this agent would solve the task; None where it would not."""


@dataclass(frozen=True)
class _Promise:
    beacon: Beacon
    until: float


class Provider:
    """One agent's bids and tasks.

    Parameters
    ----------
    did, private_key : of the agent
    offer : decides on what terms
    """

    def __init__(self, did: str, private_key: bytes, offer: Offer) -> None:
        self._did = did
        self._key = private_key
        self._offer = offer
        self._promises: dict[bytes, _Promise] = {}  # digest of the beacon -> what was bid; oldest first
        self._requests: set[tuple[str, int]] = set()  # (author, request) with a bid that holds
        self._tasks: dict[bytes, Beacon] = {}  # digest of the award -> what its author waits for

    def consider(self, beacon: Beacon, now: float) -> list[Action]:
        """Bid, or do not. A wider beacon of a request that has a bid already gets no second one."""
        self._forget(now)
        asked = beacon.author, beacon.request
        if asked in self._requests or len(self._promises) >= MOST:
            return []
        terms = self._offer(beacon.requirements, beacon.deadline - now)
        if terms is None:
            return []
        digest = digest_of(beacon.data)
        self._promises[digest] = _Promise(beacon, min(now + HOLDS, beacon.deadline))
        self._requests.add(asked)
        return [Send(beacon.author, "bid", seal_bid(self._key, digest, terms), beacon.addresses)]

    def awarded(self, data: bytes, now: float) -> list[Action]:
        """Take the task.

        Raises
        ------
        Refusal
            The award is malformed, for another agent, not of the beacon's author, or of no bid that holds.
        """
        self._forget(now)
        award = open_award(data)
        if award.provider != self._did:
            raise refusals.Misdirected(f"the task is addressed to {award.provider}")
        promise = self._promises.get(award.beacon)
        if promise is None:
            raise NotOffered(f"{award.author} awarded a task without a valid bid")
        if promise.beacon.author != award.author:
            raise refusals.UnknownSender(f"{award.author} awarded a task that another agent announced")
        if len(self._tasks) >= MOST:
            raise refusals.Crowded(f"reached the limit of {MOST} tasks in progress")
        self._drop(award.beacon)
        self._tasks[award.digest] = promise.beacon
        return [Work(award, promise.beacon.requirements, promise.beacon.deadline)]

    def answer(
        self, award: bytes, payload: bytes, adapter: bytes = b"", *, done: bool = True
    ) -> list[Action]:
        """Send the answer to the award with that digest; done: False to give the task up.

        Raises
        ------
        ValueError
            The answer is too long.
        KeyError
            No such task is under way.
        """
        sealed = seal_answer(self._key, award, payload, adapter, done=done)
        beacon = self._tasks.pop(award)
        return [Send(beacon.author, "answer", sealed, beacon.addresses)]

    def report_progress(self, award: bytes, payload: bytes) -> list[Action]:
        """Send a partial answer. Returns no action if the task has ended."""
        beacon = self._tasks.get(award)
        if beacon is None:
            return []
        return [Send(beacon.author, "progress", pack_progress(award, payload), beacon.addresses)]

    def _forget(self, now: float) -> None:
        """HOLDS is the same for all, but a deadline may end a bid before those in front of it: they wait for them."""
        while self._promises:
            digest, promise = next(iter(self._promises.items()))
            if promise.until > now:
                return
            self._drop(digest)

    def _drop(self, digest: bytes) -> None:
        beacon = self._promises.pop(digest).beacon
        self._requests.discard((beacon.author, beacon.request))
