"""The protocol of merge rules, A(.) and alpha of eq. 4. A round makes these calls:

    theta = rule.start(theta)                                  the round's starting point
    ... local learning ...
    offer = rule.offer(theta)                                  the dense update and its ranking scores
    indices = selection.select(offer.score, round)
    sealed = seal(session, key, round=round, indices=indices, values=offer.values[indices], ...)
    theta = rule.record(theta, indices, sealed.update.values, round)    the sent values, after lossy coding
    theta = rule.merge(theta, received, round)                 only if updates arrived

The first adapter that a rule receives is the run's common initial adapter. `state` holds all arrays to checkpoint,
and `load_state` restores them.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Protocol

import numpy as np

from symphony_fl.exchange.flat import Indices, Vector


class MergeError(ValueError):
    """A rule's arguments are invalid, or arrays do not match its state."""


@dataclass(frozen=True)
class Offer:
    """A dense update: `values` float32 [P], and the `score` float32 [P] that data-dependent selections rank."""

    values: Vector
    score: Vector


@dataclass(frozen=True)
class Received:
    """A verified update, with its receiver's mixing weight.

    Attributes
    ----------
    sender : the sender's index.
    round : the sender's round.
    weight : w_ij of the topology for this edge and round.
    indices : int64 [k], ascending.
    values : float32 [k].
    """

    sender: int
    weight: float
    round: int
    indices: Indices
    values: Vector


class Rule(Protocol):
    """A rule for merging updates into an adapter of P parameters.

    Attributes
    ----------
    kind : the payload type, a key of `header.KINDS`.
    forwards : whether agents forward received updates (see `epidemic`).
    state : named arrays to checkpoint; only the rule may modify them.
    """

    kind: str
    forwards: bool

    @property
    def state(self) -> dict[str, np.ndarray]: ...

    def start(self, theta: Vector) -> Vector:
        """Begin a round from the current adapter `theta`, and return the adapter to train, float32 [P]."""
        ...

    def offer(self, theta: Vector) -> Offer:
        """Return the dense update to send for the trained adapter `theta`, with the scores that a selection ranks."""
        ...

    def record(self, theta: Vector, indices: Indices, decoded: Vector, round: int) -> Vector:
        """Record that `decoded`, the values after lossy coding, were sent at `indices` in `round`.

        Return the adapter to continue with, float32 [P].
        """
        ...

    def merge(self, theta: Vector, received: Sequence[Received], round: int) -> Vector:
        """Merge the received updates and return the adapter as a new float32 [P] array."""
        ...

    def load_state(self, state: Mapping[str, np.ndarray]) -> None:
        """Restore `state`. Raises MergeError if names or shapes differ; most rules also check the dtypes."""
        ...


def checked_state(kept: Mapping[str, np.ndarray], loaded: Mapping[str, np.ndarray]) -> dict[str, np.ndarray]:
    """Return copies of the loaded arrays. Raises MergeError unless names, shapes and dtypes match the current ones."""
    if sorted(kept) != sorted(loaded):
        raise MergeError(f"state has {sorted(loaded)}, expected {sorted(kept)}")
    for name, array in kept.items():
        if loaded[name].shape != array.shape or loaded[name].dtype != array.dtype:
            raise MergeError(
                f"state {name!r} is {loaded[name].dtype} {loaded[name].shape}, expected {array.dtype} {array.shape}"
            )
    return {name: np.array(loaded[name]) for name in kept}


def newest_per_sender(received: Sequence[Received]) -> list[Received]:
    """Return each sender's newest update, sorted by sender to fix the order of summation."""
    newest: dict[int, Received] = {}
    for update in received:
        if update.sender not in newest or newest[update.sender].round < update.round:
            newest[update.sender] = update
    return [newest[sender] for sender in sorted(newest)]


def in_order(received: Sequence[Received]) -> list[Received]:
    """Sort updates by round and then by sender, to fix the order of summation."""
    return sorted(received, key=lambda update: (update.round, update.sender))
