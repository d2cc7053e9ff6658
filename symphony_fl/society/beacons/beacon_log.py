"""Which beacons were here before, and whose are not accepted: duplicates, replays, equivocation, storms.

A beacon is remembered for as long as its time stamp would let it in again, so nothing can be replayed. Memory is
bounded: each author has a rate, and beyond `MOST` beacons all new ones are refused until old ones expire.

Two different beacons of one author under one number are proof that the author lies (equivocation). The author is banned
for a while, and the two statements are passed on for others to check.
"""

from __future__ import annotations

import hashlib
from collections import deque
from collections.abc import Callable

from symphony_fl import refusals
from symphony_fl.society.beacons.beacon import CLOCK_SKEW, LIFETIME, Beacon, Hop, check_hop, open_beacon
from symphony_fl.society.beacons.rate_limit import RateLimit
from symphony_fl.society.refusals import Banned, TooFast

MOST = 1 << 15  # beacons remembered
MAX_AUTHORS = 4096  # with a rate, and banned
AUTHOR_RATE, AUTHOR_BURST = 10.0, 50.0  # beacons per second of one author
BAN = 3600.0  # seconds

OpenBeacon = Callable[[bytes], Beacon]


class BeaconLog:
    """What one agent remembers of beacons.

    Parameters
    ----------
    admits : whether that did:key is a member who may send beacons
    open_beacon : `beacon.open_beacon`; a simulation of many agents in one process may remember its results
    """

    def __init__(self, admits: Callable[[str], bool], open_beacon: OpenBeacon = open_beacon) -> None:
        self._admits = admits
        self._open = open_beacon
        self._numbers: dict[tuple[str, int], bytes] = {}  # (author, number) -> the beacon's bytes
        self._digests: set[bytes] = set()
        self._order: deque[tuple[float, tuple[str, int], bytes]] = deque()  # when to forget what
        self._authors = RateLimit(AUTHOR_RATE, AUTHOR_BURST, MAX_AUTHORS)
        self._banned: dict[str, float] = {}

    def __len__(self) -> int:
        return len(self._numbers)

    def accept(self, hop: Hop, data: bytes, now: float) -> Beacon | None:
        """The beacon if it is new, None if it was here before. What is cheap to check comes before the signature.

        Raises
        ------
        Refusal
            As `open_beacon`; then FromTheFuture, Expired, WrongHops, Banned, UnknownSender, Equivocation (see
            `contradicted`), TooFast or Crowded, looked for in this order.
        """
        self._forget(now)
        digest = hashlib.sha256(data).digest()
        if digest in self._digests:
            return None
        beacon = self._open(data)
        self._check_time(beacon, now)
        check_hop(beacon, hop)
        if self._banned.get(beacon.author, 0.0) > now:
            raise Banned(f"{beacon.author} is banned for signing conflicting beacons")
        if not self._admits(beacon.author):
            raise refusals.UnknownSender(f"{beacon.author} is not a member")
        key = beacon.author, beacon.number
        if key in self._numbers:
            raise refusals.Equivocation(f"{beacon.author} signed two beacons with number {beacon.number}")
        if not self._authors.take(beacon.author, now):
            raise TooFast(f"beacons from {beacon.author} exceed the rate limit")
        if len(self._numbers) >= MOST:
            raise refusals.Crowded(f"reached the limit of {MOST} active beacons")
        self._numbers[key] = data
        self._digests.add(digest)
        # A number may lie CLOCK_SKEW in the future, and is accepted for LIFETIME + CLOCK_SKEW after it.
        self._order.append((now + LIFETIME + 2 * CLOCK_SKEW, key, digest))
        return beacon

    def contradicted(self, data: bytes) -> bytes:
        """After Equivocation: the statement that came first; the two together prove it."""
        beacon = self._open(data)
        return self._numbers[beacon.author, beacon.number]

    def convict(self, first: bytes, second: bytes, now: float) -> bool:
        """Ban the author of two contradicting beacons; False where it is banned already.

        Raises
        ------
        Refusal
            They prove nothing.
        """
        one, two = self._open(first), self._open(second)
        if (one.author, one.number) != (two.author, two.number) or first == second:
            raise refusals.Malformed("invalid proof of equivocation: the two beacons do not conflict")
        if self._banned.get(one.author, 0.0) > now:
            return False
        for author in [author for author, until in self._banned.items() if until <= now]:
            del self._banned[author]
        if len(self._banned) >= MAX_AUTHORS:
            raise refusals.NoRoom(f"reached the limit of {MAX_AUTHORS} banned authors")
        self._banned[one.author] = now + BAN
        return True

    def _check_time(self, beacon: Beacon, now: float) -> None:
        if beacon.issued > now + CLOCK_SKEW:
            raise refusals.FromTheFuture(f"the beacon is dated {beacon.issued - now:.0f} s in the future")
        if min(beacon.issued + LIFETIME + CLOCK_SKEW, beacon.deadline) < now:
            raise refusals.Expired(f"the beacon was issued {now - beacon.issued:.0f} s ago and has expired")

    def _forget(self, now: float) -> None:
        while self._order and self._order[0][0] < now:
            _, key, digest = self._order.popleft()
            del self._numbers[key]
            self._digests.discard(digest)
