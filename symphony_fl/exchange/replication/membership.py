"""An agent's view of the other agents, from gossiped heartbeats.

An agent is alive while the counter in its signed status keeps rising, whichever path the status takes. No clocks are
compared. For one timeout after the start or their join, agents without a heartbeat are presumed alive.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Collection, Sequence
from typing import NamedTuple

from symphony_fl.exchange.replication.packets import CheckpointInfo, Status


class Heartbeat(NamedTuple):
    """A status, its signed form, and the local time of its arrival."""

    status: Status
    signed: bytes
    time: float


class Membership:
    """Track which agents are alive and which are reachable without an intermediary.

    Parameters
    ----------
    number : this agent's number
    neighbours : maps an agent to its neighbours in the recipe's graph
    timeout : seconds of silence after which an agent counts as lost
    now : the current time, in seconds
    """

    def __init__(
        self, number: int, neighbours: Callable[[int], Sequence[int]], timeout: float, now: float
    ) -> None:
        self.number = number
        self.timeout = timeout
        self.started = now
        self.heartbeats: dict[int, Heartbeat] = {}
        self.joined: dict[int, float] = {}  # arrival of each joiner's record
        self.contacts: dict[int, float] = {}  # arrival of each agent's last packet
        self._neighbours = neighbours
        self.woke = -math.inf  # the end of this process's last suspension
        self._ticked = math.inf

    def tick(self, now: float) -> None:
        """Note that this process runs. After a suspension, the peers' silence proves nothing, as after a start."""
        if now - self._ticked > self.timeout:
            self.started = self.woke = now
            self.heartbeats = {}
            self.joined = {}
            self.contacts = {}
        self._ticked = now

    def record(self, agent: int, status: Status, signed: bytes, now: float) -> None:
        """Store an agent's status and its signed bytes as a heartbeat at `now`, unless its counter has not risen."""
        if agent not in self.heartbeats or status.counter > self.heartbeats[agent].status.counter:
            self.heartbeats[agent] = Heartbeat(status, signed, now)

    def list_alive(self, agents: Collection[int], now: float) -> dict[int, Status]:
        """Return the statuses of those `agents` whose last heartbeat arrived within the timeout.

        An agent without any heartbeat has a default status for one timeout after its join, or after the start.
        """
        beats = {
            agent: self.heartbeats.get(agent)
            or Heartbeat(Status(), b"", self.joined.get(agent, self.started))
            for agent in agents
        }
        return {agent: beat.status for agent, beat in beats.items() if now - beat.time < self.timeout}

    def is_reachable(self, agent: int, now: float) -> bool:
        """Return whether the agent's last packet, or the start if it has sent none, lies within the timeout."""
        return now - self.contacts.get(agent, self.started) < self.timeout

    def select_peers(self, now: float) -> set[int]:
        """Return the graph neighbours and, recursively, the neighbours of those that are unreachable.

        Unreachable agents stay in the set, so that a healed link is noticed.
        """
        peers = {self.number}
        pending = [self.number]
        while pending:
            for agent in set(self._neighbours(pending.pop())) - peers:
                peers.add(agent)
                if not self.is_reachable(agent, now):
                    pending.append(agent)
        return peers - {self.number}


def elect_checkpoint(own: CheckpointInfo, others: Sequence[CheckpointInfo]) -> CheckpointInfo:
    """Return the checkpoint to continue from, given those of the other live agents.

    The one that most agents hold wins; ties go to the later round, then to more updates. A single agent cannot
    overrule two that agree, even while one of them is a checkpoint ahead.
    """
    votes = Counter([own, *others])
    winner = max(votes, key=lambda info: (votes[info], info))
    supported = any(_are_related(own, other) for other in others)
    if (supported and votes[winner] == 1) or (winner.round < own.round and _are_related(own, winner)):
        return own
    return winner


def _are_related(first: CheckpointInfo, second: CheckpointInfo) -> bool:
    """Return whether two checkpoints are the same, or one is the direct successor of the other."""
    earlier, later = sorted((first, second))
    return earlier.digest in (later.digest, later.parent)
