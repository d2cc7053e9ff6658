"""A requester's statistics on agents, which correct their bids by the outcomes of earlier ones.

Agents change, so outcomes are discounted in two ways. An agent's new outcomes outweigh its older ones, so a decline
is detected after a few tasks. Its statistics also decay while other agents are asked, so its own confidence counts
again, it gets a task, and an agent that has recovered returns.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from symphony_fl.society.beacons.contract import Bid
from symphony_fl.society.requirements import Requirements
from symphony_fl.society.routing.router import Choice

FEATURES = (
    "one",
    "similarity",  # of requirements and skills, self-reported
    "confidence",  # its own, calibrated
    "past",  # mean reward on this skill, with confidence x reputation as the prior
    "load",
    "latency",  # near 0 where the answer is due well before the deadline, near 1 where well after
    "reputation",  # actual over promised rewards, on all skills; at most 1
    "availability",  # share of awards that were answered
)
PRIOR = 4.0  # weight of an agent's own confidence, in outcomes
STEEPNESS = 6.0  # of latency around the deadline


class Discounted:
    """Sums that decay with each addition to the same key, and with a count that the caller supplies.

    Parameters
    ----------
    keep : fraction of a sum that remains after an addition to the same key
    half_life : counts after which half of everything remains
    most : the maximum number of keys; the least recently updated is evicted
    """

    def __init__(self, keep: float, half_life: float, most: int = 1 << 16) -> None:
        self.keep = keep
        self.half_life = half_life
        self.most = most
        self.sums: OrderedDict[str, tuple[float, float, int]] = OrderedDict()  # key -> (value, weight, count)

    def get(self, key: str, count: int) -> tuple[float, float]:
        """Return a key's (sum of values, sum of weights), halved per `half_life` from its last addition to `count`."""
        value, weight, then = self.sums.get(key, (0.0, 0.0, count))
        decay = 0.5 ** ((count - then) / self.half_life)
        return value * decay, weight * decay

    def add(self, key: str, count: int, value: float, weight: float = 1.0) -> None:
        """Decay a key's sums to the step `count` and by `keep`, then add `value` and `weight` to them separately.

        Beyond `most` keys, the least recently updated is evicted.
        """
        old, old_weight = self.get(key, count)
        self.sums[key] = (old * self.keep + value, old_weight * self.keep + weight, count)
        self.sums.move_to_end(key)
        if len(self.sums) > self.most:
            self.sums.popitem(last=False)


class TrackRecord:
    """Outcomes per agent and skill, and per agent.

    Parameters
    ----------
    keep, half_life : the discounts of outcomes on one skill, per outcome of that agent and in tasks of that skill
    """

    def __init__(self, keep: float = 0.8, half_life: float = 50.0) -> None:
        self.tasks: dict[str, int] = {}  # outcomes learnt by skill, and of all under ""
        self.outcomes = Discounted(keep, half_life)  # by agent and skill: rewards, outcomes
        self._promises = Discounted(0.8, 3000.0)  # by agent: actual and promised rewards
        self._answers = Discounted(0.9, 1000.0)  # by agent: answers, awards

    def observe(self, requirements: Requirements, bids: Sequence[Bid], seconds: float) -> list[Choice]:
        """Return each bid with its `FEATURES`, float64 [F] in [0, 1], for the first required skill. Records nothing.

        `seconds` is the time left until the deadline.
        """
        skill = requirements.skills[0] if requirements.skills else ""
        return [Choice(bid, skill, self._compute_features(bid, skill, seconds)) for bid in bids]

    def learn(self, choice: Choice, reward: float | None) -> None:
        """Update the agent's mean reward on the skill, its reputation and its availability.

        A reward of None means that the agent did not answer, and counts as 0.
        """
        agent = choice.bid.provider
        skill = choice.skill
        actual = reward or 0.0
        count = self.tasks.get("", 0)
        promised = choice.bid.terms.confidence * (1 - float(choice.features[_LATENCY]))
        self.outcomes.add(_format_key(agent, skill), self.tasks.get(skill, 0), actual)
        self._promises.add(agent, count, actual, promised)
        self._answers.add(agent, count, float(reward is not None))
        self.tasks[skill] = self.tasks.get(skill, 0) + 1
        self.tasks[""] = count + 1

    def outcomes_of(self, choice: Choice) -> tuple[float, float]:
        """Return the discounted (sum of rewards, number of outcomes) of a choice's agent and skill."""
        return self.outcomes.get(
            _format_key(choice.bid.provider, choice.skill), self.tasks.get(choice.skill, 0)
        )

    def state(self) -> dict[str, Any]:
        """Return the state as JSON-compatible values."""
        sums = [list(part.sums.items()) for part in (self.outcomes, self._promises, self._answers)]
        return {"tasks": self.tasks, "sums": sums}

    def load_state(self, state: Mapping[str, Any]) -> None:
        """Restore the values returned by `state`."""
        self.tasks = dict(state["tasks"])
        for part, items in zip((self.outcomes, self._promises, self._answers), state["sums"], strict=True):
            part.sums = OrderedDict((key, (value, weight, count)) for key, (value, weight, count) in items)

    def _compute_features(self, bid: Bid, skill: str, seconds: float) -> np.ndarray:
        """Return a bid's values in the order of `FEATURES`, float64 [F], given the `seconds` until the deadline.

        Past reward, reputation and availability are smoothed by `PRIOR` pseudo-outcomes.
        """
        terms = bid.terms
        count = self.tasks.get("", 0)
        actual, promised = self._promises.get(bid.provider, count)
        answers, awards = self._answers.get(bid.provider, count)
        rewards, outcomes = self.outcomes.get(_format_key(bid.provider, skill), self.tasks.get(skill, 0))
        reputation = min(1.0, (actual + PRIOR) / (promised + PRIOR))
        past = (rewards + PRIOR * terms.confidence * reputation) / (outcomes + PRIOR)
        lateness = (terms.seconds / max(seconds, 1e-3)) ** STEEPNESS
        latency = lateness / (1 + lateness)
        availability = (answers + PRIOR) / (awards + PRIOR)
        return np.array(
            [1.0, terms.match, terms.confidence, past, terms.load, latency, reputation, availability]
        )


_LATENCY = FEATURES.index("latency")


def _format_key(agent: str, skill: str) -> str:
    """Return "agent skill", the key of an agent's statistics for one skill."""
    return f"{agent} {skill}"
