"""The paper's own rule (section 5.4.2): executors are chosen "according to skill match, past performance, or cost"."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from symphony_fl.society.beacons.contract import Bid
from symphony_fl.society.requirements import Requirements
from symphony_fl.society.routing.router import Choice, costs, ranked
from symphony_fl.society.routing.track_record import FEATURES, TrackRecord

WEIGHTS = {"similarity": 0.1, "past": 0.8}


class FixedRule:
    """A weighted sum of features, minus the weighted cost. Past performance is an undiscounted mean.

    Parameters
    ----------
    weights : weights by name in FEATURES; missing ones are 0
    cost_weight : the weight of one unit of cost
    """

    def __init__(self, weights: Mapping[str, float] = WEIGHTS, cost_weight: float = 0.1) -> None:
        unknown = set(weights) - set(FEATURES)
        if unknown:
            raise ValueError(f"weights: {', '.join(sorted(unknown))}: must be among {', '.join(FEATURES)}")
        self._weights = np.array([weights.get(name, 0.0) for name in FEATURES])
        self._cost_weight = cost_weight
        self._record = TrackRecord(keep=1.0, half_life=math.inf)

    def rank(self, requirements: Requirements, bids: Sequence[Bid], seconds: float) -> list[Choice]:
        """Rank the bids by their weighted features minus their weighted cost, best first."""
        choices = self._record.observe(requirements, bids, seconds)
        features = np.stack([choice.features for choice in choices])  # [K, F]
        return ranked(choices, features @ self._weights - self._cost_weight * costs(choices))

    def learn(self, choice: Choice, reward: float | None) -> None:
        """Add a reward to the agent's track record. None means that it did not answer, and counts as 0."""
        self._record.learn(choice, reward)

    def state(self) -> dict[str, Any]:
        """Return the learned state as JSON-compatible values."""
        return self._record.state()

    def load_state(self, state: Mapping[str, Any]) -> None:
        """Restore the values returned by `state`."""
        self._record.load_state(state)
