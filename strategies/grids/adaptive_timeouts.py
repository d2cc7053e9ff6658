"""Per-agent retry timeouts, estimated from recent reply times and their spread.

    deadline = median + k * MAD      over the agent's last replies of this kind; doubled with every failure

The median and median absolute deviation (Hampel 1974) ignore outliers such as a laptop that sleeps overnight.
Doubling follows Karn and Partridge 1987. A reply that took several attempts counts with its total time, so that an
agent that has become permanently slow is not always retried too early. Until an agent has replied three times, its
timeout is a multiple of the longest time of any agent. Before any reply, it is `FIRST_SECONDS`.
"""

from __future__ import annotations

from collections import defaultdict, deque
from statistics import median

REMEMBERED = 16  # reply times stored per agent and message kind
ENOUGH = 3
OTHERS = 4.0  # multiple of the slowest agent's time
FIRST_SECONDS = 600.0
LEAST_SPREAD = 0.1  # minimum MAD as a fraction of the median


class AdaptiveTimeouts:
    """Adaptive timeouts for all agents.

    Parameters
    ----------
    k : the number of deviations above the median
    least, most : bounds in seconds
    """

    def __init__(self, k: float, least: float, most: float) -> None:
        self.k = k
        self.least = min(least, most)
        self.most = most
        self._seconds: dict[tuple[int, str], deque[float]] = defaultdict(lambda: deque(maxlen=REMEMBERED))

    def answered(self, agent: int, kind: str, seconds: float) -> None:
        """Record the time from a message's first attempt to its reply."""
        self._seconds[agent, kind].append(seconds)

    def of(self, agent: int, kind: str, failures: int) -> float:
        """Return the seconds to wait for an agent's reply of this kind: doubled per failure, within the bounds."""
        doubled: float = max(self.least, self._estimate_timeout(agent, kind)) * 2.0 ** min(failures, 32)
        return min(self.most, doubled)

    def _estimate_timeout(self, agent: int, kind: str) -> float:
        """Return median + k * MAD of the agent's recent reply times, in seconds.

        With fewer than `ENOUGH` of them, return `OTHERS` times the longest of any agent, or else `FIRST_SECONDS`.
        """
        seconds = self._seconds[agent, kind]
        if len(seconds) >= ENOUGH:
            middle = median(seconds)
            return middle + self.k * max(median(abs(s - middle) for s in seconds), LEAST_SPREAD * middle)
        others = [max(times) for (_, other), times in self._seconds.items() if other == kind and times]
        return OTHERS * max(others) if others else FIRST_SECONDS
