"""The protocol of routers, which choose among bids: the meta-controller pi^m of RQ5.

A router ranks bids and learns from rewards, 0 to 1, given by judges or people. A bid's cost is known in advance, so
it is not learned: it is subtracted, at the weight that the requester sets.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Protocol

import numpy as np

from symphony_fl.society.beacons.contract import Bid
from symphony_fl.society.requirements import Requirements

COST_WEIGHT = 0.1
"""The default reward equivalent of one unit of cost."""


@dataclass(frozen=True)
class Choice:
    """A bid with the router's features, which is passed back with the reward.

    Attributes
    ----------
    bid : the provider's bid.
    skill : first tag of the requirements, "" without tags: outcomes are tracked per provider and skill.
    features : float64 [F], the inputs of the decision (`track_record.FEATURES`).
    """

    bid: Bid
    skill: str
    features: np.ndarray


class Router(Protocol):
    """A policy that chooses the provider of a task."""

    def rank(self, requirements: Requirements, bids: Sequence[Bid], seconds: float) -> list[Choice]:
        """Rank the bids, best first. `seconds` is the time left until the deadline."""

    def learn(self, choice: Choice, reward: float | None) -> None:
        """Learn from an awarded choice's reward, 0 to 1, or None if the agent did not answer."""

    def state(self) -> dict[str, Any]:
        """Return the learned state as JSON-compatible values."""

    def load_state(self, state: Mapping[str, Any]) -> None:
        """Restore the values returned by `state`."""


def ranked(choices: Sequence[Choice], scores: np.ndarray) -> list[Choice]:
    """Sort the choices by descending score, float64 [K]. Ties keep their order."""
    return [choices[index] for index in np.argsort(-scores, kind="stable")]


def costs(choices: Sequence[Choice]) -> np.ndarray:
    """Return each bid's cost, float64 [K]."""
    return np.array([choice.bid.terms.cost for choice in choices])
