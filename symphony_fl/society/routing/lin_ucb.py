"""LinUCB over the features of each bid: the learned meta-controller (RQ5).

Li et al., "A contextual-bandit approach to personalized news article recommendation" (WWW 2010), with one model for
all agents, since an agent's features describe it. Old outcomes are discounted as in D-LinUCB (Russac, Vernade and
Cappe, "Weighted linear bandits for non-stationary environments", NeurIPS 2019), so the model tracks drift:

    A = gamma A + x x^T + (1 - gamma) I      b = gamma b + r x + (1 - gamma) theta_0      theta = A^-1 b
    score = theta^T x + alpha sqrt(x^T A^-1 x) + beta / sqrt(n + PRIOR) - cost

theta_0 predicts an agent's past mean reward. The third term is our addition: a bonus for having only n outcomes of
this agent on this skill, which the shared model cannot represent. River's LinUCB has one model per agent, each of
which would start from nothing.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from symphony_fl.society.beacons.contract import Bid
from symphony_fl.society.requirements import Requirements
from symphony_fl.society.routing.router import COST_WEIGHT, Choice, costs, ranked
from symphony_fl.society.routing.track_record import FEATURES, PRIOR, TrackRecord


class LinUCB:
    """A router that learns the weights of features, and the reliability of each agent's bids.

    Parameters
    ----------
    alpha, beta : exploration bonuses for uncertainty about the model and about an agent
    gamma : discount per outcome
    cost_weight : the reward equivalent of one unit of cost
    """

    def __init__(
        self,
        alpha: float = 0.1,
        beta: float = 0.2,
        gamma: float = 0.9999,
        cost_weight: float = COST_WEIGHT,
    ) -> None:
        self._alpha = alpha
        self._beta = beta
        self._gamma = gamma
        self._cost_weight = cost_weight
        self._record = TrackRecord()
        self._prior = np.array([float(name == "past") for name in FEATURES])  # theta_0
        self._A = np.eye(len(FEATURES))  # [F, F]
        self._b = self._prior.copy()

    def rank(self, requirements: Requirements, bids: Sequence[Bid], seconds: float) -> list[Choice]:
        """Rank the bids by predicted reward plus exploration bonuses, minus their weighted cost, best first."""
        choices = self._record.observe(requirements, bids, seconds)
        x = np.stack([choice.features for choice in choices])  # [K, F]
        inverse = np.linalg.inv(self._A)
        outcomes = np.array([self._record.outcomes_of(choice)[1] for choice in choices])
        model = x @ inverse @ self._b + self._alpha * np.sqrt(np.einsum("kf,fg,kg->k", x, inverse, x))
        return ranked(
            choices, model + self._beta / np.sqrt(outcomes + PRIOR) - self._cost_weight * costs(choices)
        )

    def learn(self, choice: Choice, reward: float | None) -> None:
        """Update the discounted ridge regression and the agent's track record. None, for no answer, counts as 0."""
        x = choice.features
        self._A = self._gamma * self._A + np.outer(x, x) + (1 - self._gamma) * np.eye(x.size)
        self._b = self._gamma * self._b + (reward or 0.0) * x + (1 - self._gamma) * self._prior
        self._record.learn(choice, reward)

    def worth(self) -> dict[str, float]:
        """Return the learned weight of each feature, by name."""
        return dict(zip(FEATURES, np.linalg.solve(self._A, self._b).tolist(), strict=True))

    def state(self) -> dict[str, Any]:
        """Return the learned state as JSON-compatible values."""
        return {"A": self._A.tolist(), "b": self._b.tolist(), "record": self._record.state()}

    def load_state(self, state: Mapping[str, Any]) -> None:
        """Restore the values returned by `state`."""
        self._A, self._b = np.array(state["A"]), np.array(state["b"])
        self._record.load_state(state["record"])
