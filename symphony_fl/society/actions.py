"""The actions that the sans-IO protocol cores return. The cores have no clock, socket or randomness.

A driver performs the actions: `in_memory.py` on a virtual clock, or a device over QUIC.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from symphony_fl.society.beacons.contract import Award, Bid, Result
from symphony_fl.society.requirements import Requirements


@dataclass(frozen=True)
class Send:
    """Send a message to an agent.

    Attributes
    ----------
    to : did:key.
    kind : the message type, used for dispatch and counters.
    data : the message.
    addresses : addresses to try besides the known ones.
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
    """A request was awarded to the first `chosen` of `bids`, which lists all bids, best first."""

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
    """A request has ended. `results` holds the answers that arrived in time, possibly none."""

    request: int
    results: tuple[Result, ...]


Action = Send | Work | Awarded | Progress | Finished
