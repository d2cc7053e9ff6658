"""The provider's side of the protocol: bidding on suitable beacons and accepting awarded tasks.

Only a beacon's author can award its task, only on this agent's bid, and only once, so strangers cannot make it work.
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

HOLDS = 60.0  # a bid's lifetime in seconds
MOST = 1024  # maximum open bids, and maximum tasks in progress

Offer = Callable[[Requirements, float], Terms | None]
"""Maps requirements and the seconds left to this agent's terms, or to None to decline."""


@dataclass(frozen=True)
class _OpenBid:
    beacon: Beacon
    until: float


class Provider:
    """One agent's bids and tasks.

    Parameters
    ----------
    did, private_key : the agent's identity
    offer : returns the terms of a bid
    """

    def __init__(self, did: str, private_key: bytes, offer: Offer) -> None:
        self._did = did
        self._key = private_key
        self._offer = offer
        self._open_bids: dict[bytes, _OpenBid] = {}  # open bids by beacon digest, oldest first
        self._requests: set[tuple[str, int]] = set()  # (author, request) of the open bids
        self._tasks: dict[bytes, Beacon] = {}  # tasks in progress: award digest -> beacon

    def consider(self, beacon: Beacon, now: float) -> list[Action]:
        """Record a bid and return the action that sends it, if `offer` returns terms for the beacon's task.

        Return no action if the request already has an open bid, however many beacons it sends, or `MOST` bids are open.
        """
        self._evict_expired(now)
        request_key = beacon.author, beacon.request
        if request_key in self._requests or len(self._open_bids) >= MOST:
            return []
        terms = self._offer(beacon.requirements, beacon.deadline - now)
        if terms is None:
            return []
        digest = digest_of(beacon.data)
        self._open_bids[digest] = _OpenBid(beacon, min(now + HOLDS, beacon.deadline))
        self._requests.add(request_key)
        return [Send(beacon.author, "bid", seal_bid(self._key, digest, terms), beacon.addresses)]

    def awarded(self, data: bytes, now: float) -> list[Action]:
        """Verify an award from `seal_award`, close its bid, and return the `Work` action that starts the task.

        Raises
        ------
        Refusal
            The award is malformed, addressed to another agent, not from the beacon's author, or matches no open bid.
        """
        self._evict_expired(now)
        award = open_award(data)
        if award.provider != self._did:
            raise refusals.Misdirected(f"the task is addressed to {award.provider}")
        bid = self._open_bids.get(award.beacon)
        if bid is None:
            raise NotOffered(f"{award.author} awarded a task without a valid bid")
        if bid.beacon.author != award.author:
            raise refusals.UnknownSender(f"{award.author} awarded a task that another agent announced")
        if len(self._tasks) >= MOST:
            raise refusals.Crowded(f"reached the limit of {MOST} tasks in progress")
        self._drop_bid(award.beacon)
        self._tasks[award.digest] = bid.beacon
        return [Work(award, bid.beacon.requirements, bid.beacon.deadline)]

    def answer(
        self, award: bytes, payload: bytes, adapter: bytes = b"", *, done: bool = True
    ) -> list[Action]:
        """End the task with the digest `award`, and return the action that sends its signed answer to the requester.

        `payload` is the answer, and `adapter` the 16-byte digest of the adapter that answered, or empty.
        `done=False` abandons the task.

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
        """Return the action that sends a partial answer to the requester, or none if the task has ended.

        `award` is the task's `Award.digest`. `payload` is the partial answer, or empty to only send a heartbeat.
        """
        beacon = self._tasks.get(award)
        if beacon is None:
            return []
        return [Send(beacon.author, "progress", pack_progress(award, payload), beacon.addresses)]

    def _evict_expired(self, now: float) -> None:
        """Evict bids in the order in which they were made, stopping at the first that has not expired."""
        while self._open_bids:
            digest, bid = next(iter(self._open_bids.items()))
            if bid.until > now:
                return
            self._drop_bid(digest)

    def _drop_bid(self, digest: bytes) -> None:
        """Forget the open bid on the beacon with this digest, and the request that it was for."""
        beacon = self._open_bids.pop(digest).beacon
        self._requests.discard((beacon.author, beacon.request))
