"""Comparison of routers on identical requests, bids and outcomes. A router's choices do not affect the world.

Regret is the best bidder's expected reward minus the chosen bidder's, both net of cost.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from symphony_fl.benchmarks.routing.world import World
from symphony_fl.society.beacons.contract import Bid
from symphony_fl.society.requirements import Requirements
from symphony_fl.society.routing.fixed_rule import FixedRule
from symphony_fl.society.routing.lin_ucb import LinUCB
from symphony_fl.society.routing.router import COST_WEIGHT, Router
from symphony_fl.society.routing.ucb import UCB

BIDS = 8  # per request, from random agents with the skill
SECONDS = 5.0  # from the bids to the deadline
EVERY = 1.0  # seconds between two requests
PAPER_RULES = tuple(
    {"similarity": similarity, "past": past} for similarity in (0.0, 0.1, 0.3, 0.6) for past in (0.3, 1.0)
)
"""Candidate weights for the paper's rule: skill match and past performance, in addition to cost."""
ALL_RULES = tuple(
    {"similarity": 0.1, "confidence": confidence, "past": past, "latency": latency}
    for confidence in (0.0, 0.3)
    for past in (0.5, 1.0)
    for latency in (-0.3, -0.6)
)
"""Candidate weights for the same rule with all features of a bid."""


@dataclass(frozen=True)
class Request:
    """A request with the counterfactual outcomes of all its bids.

    Attributes
    ----------
    requirements : the requested skill.
    bids : K bids.
    worth : each bid's expected reward net of cost, float64 [K].
    rewards : each bid's realized reward if chosen, float64 [K].
    """

    requirements: Requirements
    bids: tuple[Bid, ...]
    worth: np.ndarray
    rewards: np.ndarray


def draw(agents: int, skills: int, requests: int, seed: int) -> list[Request]:
    """Return `requests` requests, one per second in a simulated world, each with up to `BIDS` bids and their outcomes.

    The requested skills follow Zipf's law.
    """
    world = World(agents, skills, seed)
    popularity = 1 / np.arange(1, skills + 1)  # Zipf's law
    sampled = []
    for index in range(requests):
        world.advance(index * EVERY)
        skill = int(world.rng.choice(skills, p=popularity / popularity.sum()))
        able = np.flatnonzero(world.known[:, skill])
        chosen = world.rng.choice(able, min(BIDS, able.size), replace=False)
        wanted = Requirements((world.skills[skill],))
        offers = [(agent, world.offer(agent, wanted, SECONDS)) for agent in chosen.tolist()]
        bids = tuple(Bid(world.dids[agent], b"", terms) for agent, terms in offers if terms is not None)
        expected, rewards = world.outcomes(chosen, skill, SECONDS)
        cost = np.array([bid.terms.cost for bid in bids])
        sampled.append(Request(wanted, bids, expected - COST_WEIGHT * cost, rewards))
    return sampled


def regret(router: Router, requests: Sequence[Request]) -> np.ndarray:
    """Run a router on the requests and return its cumulative regret, float64 [T]."""
    regrets = np.zeros(len(requests))
    for index, request in enumerate(requests):
        choice = router.rank(request.requirements, request.bids, SECONDS)[0]
        winner = request.bids.index(choice.bid)
        router.learn(choice, float(request.rewards[winner]))
        regrets[index] = request.worth.max() - request.worth[winner]
    return np.cumsum(regrets)


def best_single(requests: Sequence[Request]) -> np.ndarray:
    """Return the cumulative regret of choosing the bidder with the best mean for the skill in hindsight."""
    sums: dict[tuple[str, str], tuple[float, int]] = {}
    for request in requests:
        for bid, value in zip(request.bids, request.worth, strict=True):
            key = request.requirements.skills[0], bid.provider
            total, count = sums.get(key, (0.0, 0))
            sums[key] = total + float(value), count + 1

    def mean(request: Request, bid: Bid) -> float:
        """Return the bidder's mean value over all its bids for the request's first skill."""
        total, count = sums[request.requirements.skills[0], bid.provider]
        return total / count

    taken = [int(np.argmax([mean(request, bid) for bid in request.bids])) for request in requests]
    return np.cumsum([r.worth.max() - r.worth[winner] for r, winner in zip(requests, taken, strict=True)])


def at_random(requests: Sequence[Request]) -> np.ndarray:
    """Return the expected cumulative regret of a uniformly random choice."""
    return np.cumsum([request.worth.max() - request.worth.mean() for request in requests])


def tuned(rules: Sequence[Mapping[str, float]], requests: Sequence[Request]) -> Mapping[str, float]:
    """Return the feature weights, among the candidates `rules`, with which `FixedRule` has the lowest total regret."""
    return min(rules, key=lambda weights: float(regret(FixedRule(weights), requests)[-1]))


def compare(
    requests: Sequence[Request], paper: Mapping[str, float], everything: Mapping[str, float]
) -> dict[str, np.ndarray]:
    """Return the cumulative regret of each router and baseline on the requests, float64 [T], by name.

    `paper` and `everything` are the `FixedRule` weights for the paper's features and for all features. They should be
    tuned on other requests.
    """
    return {
        "random": at_random(requests),
        "best single": best_single(requests),
        "fixed rule": regret(FixedRule(paper), requests),
        "fixed rule, all features": regret(FixedRule(everything), requests),
        "UCB": regret(UCB(), requests),
        "LinUCB": regret(LinUCB(), requests),
    }
