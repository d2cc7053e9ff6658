"""A member's measured speed, from which its waits and its share of a round's work follow.

Every update has a signed stamp: the milliseconds that a full round takes its author, or the reason why the author did
not train. The stamp 0 gives neither. Waits depend only on a member's own measurements.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable
from statistics import median_low

# Stamps of rounds without training
FAILED = 1
UNSAMPLED = 2

MAX_STAMP = (1 << 32) - 1
MAX_SLOWDOWN = 64  # a live peer that takes this many times as long as this member counts as stuck

# Smaller differences are noise, and leave the run reproducible.
SLOW_FACTOR = 2.0
SLOW_SECONDS = 1.0


def read_seconds(stamp: int) -> float | None:
    """Return the duration of a full round that a stamp states, if any."""
    return stamp / 1000 if stamp > UNSAMPLED else None


def is_slower(seconds: float, other: float) -> bool:
    """Return whether a round of `seconds` is clearly slower than one of `other` seconds."""
    return seconds > max(SLOW_FACTOR * other, other + SLOW_SECONDS)


class Pace:
    """The durations of a member's recent work, in seconds."""

    def __init__(self) -> None:
        self._full: deque[float] = deque(maxlen=2)  # of training, extrapolated to a full round
        self._busy: deque[float] = deque(maxlen=8)  # of training or evaluation
        self._periods: deque[float] = deque(maxlen=5)  # from one round's end to the next
        self._ended: float | None = None

    @property
    def seconds(self) -> float:
        """The duration of a full round, ignoring a single slow one; 0 before the first."""
        return min(self._full, default=0.0)

    @property
    def period(self) -> float:
        """The typical time from round to round, including evaluation and waiting."""
        return median_low(self._periods or [self.seconds])

    @property
    def longest_wait(self) -> float:
        """The time after which even a much slower device should have finished a round."""
        return MAX_SLOWDOWN * max(self._busy, default=0.0)

    def record_work(self, seconds: float) -> None:
        """Record the duration of a round or an evaluation."""
        self._busy.append(seconds)

    def record_round(self, began: float, ended: float, share: float) -> int:
        """Record a round that did `share` of the full work, and return its update's stamp."""
        self._full.append((ended - began) / share)
        if self._ended is not None:
            self._periods.append(ended - self._ended)
        self._ended = ended
        return max(UNSAMPLED + 1, int(min(1000 * self.seconds, MAX_STAMP)))

    def plan_share(self, others: Iterable[float]) -> float:
        """Return the share of a round's work that fits in the median member's time, given the `others`' durations."""
        median = median_low([self.seconds, *others])
        return median / self.seconds if is_slower(self.seconds, median) else 1.0
