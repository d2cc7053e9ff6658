"""What the cores of the society are told, and what they want done. They have no clock, socket or randomness.

What runs a core carries out its actions: `in_memory.py` on a virtual clock, a device over QUIC.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from symphony_fl.society.beacons.contract import Award, Bid, Result
from symphony_fl.society.requirements import Requirements


@dataclass(frozen=True)
class Send:
    """Bring a message to an agent.

    Attributes
    ----------
    to : did:key.
    kind : what it is, for counters and for the receiver.
    data : the message.
    addresses : where the agent may be reached, beside where it was before.
    """

    to: str
    kind: str
    data: bytes
    addresses: tuple[str, ...] = ()


@dataclass(frozen=True)
class Work:
    """Solve a task that this agent has been awarded, and report by `Member.answer`."""

    award: Award
    requirements: Requirements
    deadline: float


@dataclass(frozen=True)
class Awarded:
    """Tasks of a request of this agent were awarded. bids: all there were, the best first; chosen: how many of them."""

    request: int
    bids: tuple[Bid, ...]
    chosen: int


@dataclass(frozen=True)
class Progress:
    """Part of an answer to a request of this agent. A provider sends it only if the task asks for it."""

    request: int
    payload: bytes


Watch = Callable[[Awarded | Progress], None]
"""Receives awards and partial answers while a request is under way."""


@dataclass(frozen=True)
class Finished:
    """A request of this agent is over. results: what came in time, possibly nothing."""

    request: int
    results: tuple[Result, ...]


Action = Send | Work | Awarded | Progress | Finished
