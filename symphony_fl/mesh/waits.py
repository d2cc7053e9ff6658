"""The timers that bound how long a member waits for slow, absent and disagreeing peers."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping
from logging import getLogger
from typing import Protocol

from symphony_fl.exchange.replication.packets import (
    Status,
)
from symphony_fl.mesh.pace import Pace

ABSENCE_SHARE = 0.5  # of a run's duration, for which its last rounds wait for absent members
_HOLDING_PART = 3  # only the last third of the rounds waits for them

logger = getLogger("flwr")


class Pacing(Protocol):
    """The timing of a loop; see the options of the `autonomous` strategy."""

    @property
    def max_wait(self) -> float:
        """The seconds to wait before a round for the live peers' last updates, unless rounds are long."""
        ...

    @property
    def peer_timeout(self) -> float:
        """The seconds of silence after which a peer counts as absent."""
        ...

    @property
    def window(self) -> int:
        """The number of rounds by which an update may be late."""
        ...


class Waits:
    """One member's waits, in seconds of `clock`.

    Attributes
    ----------
    idle_since : the start of the current wait, which the loop moves after work and during waits without a limit
    """

    def __init__(self, options: Pacing, pace: Pace, clock: Callable[[], float]) -> None:
        self._options = options
        self._pace = pace
        self._clock = clock
        self.idle_since = clock()
        self._settling_since = self.idle_since
        self._overdue: dict[int, int] = {}  # each stuck peer's newest round when the wait for it expired
        self._allowance: float | None = None  # the seconds left to wait for absent members

    @property
    def idle_seconds(self) -> float:
        """The length of the current wait."""
        return self._clock() - self.idle_since

    @property
    def settling_seconds(self) -> float:
        """The length of the wait for peers to agree."""
        return self._clock() - max(self.idle_since, self._settling_since)

    def restart_settling(self) -> None:
        """Start the wait for agreement again, because more updates are to come."""
        self._settling_since = self._clock()

    def is_reconnecting(self, alive: Mapping[int, Status], seconds_awake: float) -> bool:
        """Return whether the peers' state is still unknown after a start, or may be outdated after a suspension."""
        is_unknown = bool(alive) and not any(status.counter for status in alive.values())
        return is_unknown or seconds_awake < self._options.peer_timeout / 2

    def has_passed(self, peer: Status, own_round: int) -> bool:
        """Return whether a peer is beyond this member's last round, and an update of it is no longer in transit."""
        lead = peer.round - own_round
        return lead > 1 or (lead >= 0 and self.idle_seconds > self._options.peer_timeout)

    def give_up_on(self, owing: Mapping[int, int]) -> None:
        """Stop waiting for these peers, given with their newest rounds, until their next update."""
        self._overdue.update(owing)

    def awaits_any(self, owing: Mapping[int, int]) -> bool:
        """Return whether any of these peers, given with their newest rounds, is still awaited."""
        return bool(owing.items() - self._overdue.items())

    def may_hold(self, round: int, last_round: int, seconds_left: float | None) -> bool:
        """Return whether `round` is late enough to wait for absent members, and the time limit allows that."""
        remaining = last_round - round + 1
        if _HOLDING_PART * remaining > last_round + 1:
            return False
        return (seconds_left or math.inf) >= (remaining + 1) * self._pace.period

    def charge_absence(
        self, absent: Collection[int], round: int, last_round: int, limit: float, now: float
    ) -> bool:
        """Charge the current wait to the run's allowance of at most `limit`. Return False once that is spent."""
        if self._allowance is None:  # set once, because waiting lengthens the period
            self._allowance = min(ABSENCE_SHARE * last_round * self._pace.period, limit)
            logger.info(
                "round %d waits up to %.0f s for the absent members %s",
                round,
                self._allowance,
                sorted(absent),
            )
        if self._allowance <= 0:
            return False
        self._allowance -= now - self.idle_since
        self.idle_since = now
        return True
