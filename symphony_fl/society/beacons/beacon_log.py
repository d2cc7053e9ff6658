"""Admission of beacons, with protection against duplicates, replays, equivocation and floods.

A beacon is remembered for as long as its timestamp would be accepted, so it cannot be replayed. Memory is bounded:
each author is rate-limited, and beyond `MOST` beacons all new ones are rejected until old ones expire.

Two different beacons with the same author and number prove equivocation. The author is banned temporarily, and both
statements are forwarded for others to verify.
"""

from __future__ import annotations

import hashlib
from collections import deque
from collections.abc import Callable

from symphony_fl import refusals
from symphony_fl.society.beacons.beacon import CLOCK_SKEW, LIFETIME, Beacon, Hop, check_hop, open_beacon
from symphony_fl.society.beacons.rate_limit import RateLimit
from symphony_fl.society.refusals import Banned, TooFast

MOST = 1 << 15  # maximum beacons remembered
MAX_AUTHORS = 4096  # maximum rate-limited authors, and maximum banned ones
AUTHOR_RATE = 10.0  # beacons per second of one author
AUTHOR_BURST = 50.0
BAN = 3600.0  # seconds

OpenBeacon = Callable[[bytes], Beacon]


class BeaconLog:
    """One agent's record of recent beacons and banned authors.

    Parameters
    ----------
    admits : returns whether a did:key may send beacons
    open_beacon : `beacon.open_beacon`; a simulation of many agents in one process may cache its results
    """

    def __init__(self, admits: Callable[[str], bool], open_beacon: OpenBeacon = open_beacon) -> None:
        self._admits = admits
        self._open = open_beacon
        self._numbers: dict[tuple[str, int], bytes] = {}  # (author, number) -> the beacon's bytes
        self._digests: set[bytes] = set()
        self._order: deque[tuple[float, tuple[str, int], bytes]] = (
            deque()
        )  # (expiry, key, digest), oldest first
        self._authors = RateLimit(AUTHOR_RATE, AUTHOR_BURST, MAX_AUTHORS)
        self._banned: dict[str, float] = {}

    def __len__(self) -> int:
        return len(self._numbers)

    def accept(self, hop: Hop, data: bytes, now: float) -> Beacon | None:
        """Validate and remember a beacon, and return it, or None for a duplicate. Cheap checks precede the signature's.

        `hop` and the signed beacon `data` come from `unpack_beacon`. `now` is Unix time.

        Raises
        ------
        Refusal
            The errors of `open_beacon`, then FromTheFuture, Expired, WrongHops, Banned, UnknownSender, Equivocation
            (see `contradicted`), TooFast or Crowded, checked in this order.
        """
        self._evict_expired(now)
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
        """Return the stored beacon with the same author and id as `data`, after `accept` has raised Equivocation.

        The two signed beacons prove the equivocation. Raises KeyError if none is stored.
        """
        beacon = self._open(data)
        return self._numbers[beacon.author, beacon.number]

    def convict(self, first: bytes, second: bytes, now: float) -> bool:
        """Ban the author of two different signed beacons with one id for `BAN` seconds. Return False if already banned.

        `first` and `second` are the signed beacons, without hop prefixes. `now` is Unix time.

        Raises
        ------
        Refusal
            The proof is invalid or older than `BAN`, its author is not a member, or the ban list is full.
        """
        one = self._open(first)
        two = self._open(second)
        if (one.author, one.number) != (two.author, two.number) or first == second:
            raise refusals.Malformed("invalid proof of equivocation: the two beacons do not conflict")
        if self._banned.get(one.author, 0.0) > now:
            return False
        # Otherwise, invented keys could fill the ban list, and a replayed proof could renew a ban for ever.
        if not self._admits(one.author):
            raise refusals.UnknownSender(f"{one.author} is not a member")
        if one.issued + BAN <= now:
            raise refusals.Expired(f"the proof of equivocation is {now - one.issued:.0f} s old")
        for author in [author for author, until in self._banned.items() if until <= now]:
            del self._banned[author]
        if len(self._banned) >= MAX_AUTHORS:
            raise refusals.NoRoom(f"reached the limit of {MAX_AUTHORS} banned authors")
        self._banned[one.author] = now + BAN
        return True

    def _check_time(self, beacon: Beacon, now: float) -> None:
        """Raise FromTheFuture or Expired unless the beacon is current, within `CLOCK_SKEW`, and before its deadline."""
        if beacon.issued > now + CLOCK_SKEW:
            raise refusals.FromTheFuture(f"the beacon is dated {beacon.issued - now:.0f} s in the future")
        if min(beacon.issued + LIFETIME + CLOCK_SKEW, beacon.deadline) < now:
            raise refusals.Expired(f"the beacon was issued {now - beacon.issued:.0f} s ago and has expired")

    def _evict_expired(self, now: float) -> None:
        """Forget the accepted beacons that are too old to be replayed at `now`. Bans are unaffected."""
        while self._order and self._order[0][0] < now:
            _, key, digest = self._order.popleft()
            del self._numbers[key]
            self._digests.discard(digest)
