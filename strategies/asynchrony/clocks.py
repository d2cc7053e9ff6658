"""The virtual and wall clocks of asynchronous runs, which decide when an agent's job counts as finished.

`VirtualClock` is a conservative parallel discrete-event simulation (Chandy and Misra 1979; Fujimoto 1990): a job's
virtual end time is known when it starts. Jobs therefore run in parallel as fast as the machine allows, and their
replies are processed in order of virtual end time. A job starts once all earlier ones have been processed, so an
agent's input does not depend on real durations, and the same recipe and seed give the same results.

`WallClock` processes replies in order of arrival.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Collection
from typing import Protocol

from symphony_fl.simulation.device_profiles import Fleet


class Clock(Protocol):
    """A clock that decides which replies may be processed now."""

    @property
    def now(self) -> float:
        """Seconds since the run began."""
        ...

    def begin(self, agent: int, round: int, at: float | None = None, received: int = 0) -> None:
        """Start an agent's round at time `at` (default: now), after downloading `received` bytes.

        Round 0 denotes a job that takes no time.
        """
        ...

    def weigh(self, agent: int, sent: int) -> None:
        """Record the bytes that an agent's reply sends to its neighbours. Call this before its job can end."""
        ...

    def set_aside(self, agent: int) -> None:
        """Stop waiting for this agent's job; if it is answered later, it ends then."""
        ...

    def ready(self, answered: Collection[int]) -> list[int]:
        """Remove and return the agents whose jobs end now, in processing order.

        `answered` lists the agents that have replied, in order of arrival.
        """
        ...


class VirtualClock:
    """Simulated time, which advances from one job's end to the next.

    A job lasts for its download, its round and its upload. The upload's size is known only with the reply. Until then
    the end time without it is a lower bound, so no later job is processed first. An evaluation takes no time, and the
    download that comes with it is charged to the next round.

    Parameters
    ----------
    seconds : (agent, round) -> virtual seconds of a round
    fleet : the agents' links and outages; None: transfers take no time, and every agent is always online
    """

    def __init__(self, seconds: Callable[[int, int], float], fleet: Fleet | None = None) -> None:
        self.now = 0.0
        self._seconds = seconds
        self._fleet = fleet
        self._ends: dict[int, float] = {}
        self._jobs: dict[int, tuple[float, float]] = {}  # agent -> start and duration of its job in _ends
        self._uncharged_bytes: dict[int, int] = {}  # agent -> downloaded bytes not yet charged

    def begin(self, agent: int, round: int, at: float | None = None, received: int = 0) -> None:
        """Schedule the end of an agent's round, which starts at `at` (default: now) with `received` bytes to download.

        Round 0 ends at once, and its download is charged to the agent's next round.
        """
        start = self.now if at is None else at
        download_bytes = self._uncharged_bytes.pop(agent, 0) + received
        if not round:
            self._uncharged_bytes[agent] = download_bytes
            self._ends[agent] = start
            return
        download_seconds = 0.0 if self._fleet is None else self._fleet.agents[agent].download(download_bytes)
        self._jobs[agent] = (start, download_seconds + self._seconds(agent, round))
        self._ends[agent] = self._compute_end(agent, 0)

    def weigh(self, agent: int, sent: int) -> None:
        """Postpone the end of an agent's job by the upload of `sent` bytes."""
        if agent in self._ends and agent in self._jobs:
            self._ends[agent] = self._compute_end(agent, sent)

    def _compute_end(self, agent: int, sent: int) -> float:
        """Return the virtual end time of an agent's job if it uploads `sent` bytes, including its outages."""
        start, seconds = self._jobs[agent]
        if self._fleet is None:
            return start + seconds
        return self._fleet.end(agent, start, seconds + self._fleet.agents[agent].upload(sent))

    def set_aside(self, agent: int) -> None:
        self._ends.pop(agent, None)
        self._jobs.pop(agent, None)

    def ready(self, answered: Collection[int]) -> list[int]:
        """Advance to the earliest end time and return the agents that end then, sorted; none until all have replied.

        Replies of agents that were set aside are returned first, without advancing.
        """
        late = sorted(agent for agent in answered if agent not in self._ends)
        if late or not self._ends:
            return late
        instant = min(self._ends.values())
        ending = sorted(agent for agent, end in self._ends.items() if end == instant)
        if not set(ending) <= set(answered):
            return []
        self.now = max(self.now, instant)
        for agent in ending:
            self.set_aside(agent)
        return ending

    def behind_barrier(self, agents: int, rounds: int) -> float:
        """Return the seconds that `rounds` rounds would take with a round barrier, without transfers and outages."""
        return sum(
            max(self._seconds(agent, round) for agent in range(agents)) for round in range(1, rounds + 1)
        )


class WallClock:
    """Real time.

    Parameters
    ----------
    passed : seconds the run had taken before it was resumed
    time_source : a monotonic clock in seconds
    """

    def __init__(self, passed: float = 0.0, time_source: Callable[[], float] = time.monotonic) -> None:
        self._time = time_source
        self._start = time_source() - passed

    @property
    def now(self) -> float:
        return self._time() - self._start

    def begin(self, agent: int, round: int, at: float | None = None, received: int = 0) -> None:
        """Do nothing: in real time, a job ends when its reply arrives."""
        return None

    def weigh(self, agent: int, sent: int) -> None:
        """Do nothing: a real reply already includes its upload time."""
        return None

    def set_aside(self, agent: int) -> None:
        """Do nothing: this clock waits for no job."""
        return None

    def ready(self, answered: Collection[int]) -> list[int]:
        """Return all agents that have replied, in order of arrival."""
        return list(answered)
