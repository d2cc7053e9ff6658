"""Discounted UCB per agent and skill.

Garivier and Moulines, "On upper-confidence bound policies for switching bandit problems", ALT 2011. It uses only a
bid's cost, so it must try every agent on every skill.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from symphony_fl.society.beacons.contract import Bid
from symphony_fl.society.requirements import Requirements
from symphony_fl.society.routing.router import COST_WEIGHT, Choice, costs, ranked
from symphony_fl.society.routing.track_record import TrackRecord


class UCB:
    """Mean reward plus a bonus for agents tried little.

    Parameters
    ----------
    bonus : xi of the paper
    cost_weight : the reward equivalent of one unit of cost
    """

    def __init__(self, bonus: float = 0.2, cost_weight: float = COST_WEIGHT) -> None:
        self._bonus = bonus
        self._cost_weight = cost_weight
        self._record = TrackRecord(keep=1.0, half_life=500.0)

    def rank(self, requirements: Requirements, bids: Sequence[Bid], seconds: float) -> list[Choice]:
        """Rank the bids by mean reward plus the UCB bonus, minus their weighted cost. Untried agents come first."""
        choices = self._record.observe(requirements, bids, seconds)
        cells = [self._record.outcomes_of(choice) for choice in choices]
        total = max(1.0, sum(outcomes for _, outcomes in cells))

        def index(rewards: float, outcomes: float) -> float:
            """Return the upper confidence bound for a discounted reward sum and outcome count; 1e6 if untried."""
            if outcomes < 1e-6:
                return 1e6
            return rewards / outcomes + math.sqrt(self._bonus * math.log(total) / outcomes)

        scores = np.array([index(*cell) for cell in cells])
        return ranked(choices, scores - self._cost_weight * costs(choices))

    def learn(self, choice: Choice, reward: float | None) -> None:
        """Add a reward to the mean of the choice's agent and skill. None, for no answer, counts as 0."""
        self._record.learn(choice, reward)

    def state(self) -> dict[str, Any]:
        """Return the learned state as JSON-compatible values."""
        return self._record.state()

    def load_state(self, state: Mapping[str, Any]) -> None:
        """Restore the values returned by `state`."""
        self._record.load_state(state)
