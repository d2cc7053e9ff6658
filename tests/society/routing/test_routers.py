"""Routers against answers computed by hand, and against agents that change."""

from __future__ import annotations

import json
from collections.abc import Callable

import numpy as np
import pytest

from symphony_fl.benchmarks.routing.contest import PAPER_RULES, compare, draw
from symphony_fl.benchmarks.routing.recovery import recovery
from symphony_fl.society.beacons.contract import Bid, Terms
from symphony_fl.society.requirements import Requirements
from symphony_fl.society.routing.fixed_rule import FixedRule
from symphony_fl.society.routing.lin_ucb import LinUCB
from symphony_fl.society.routing.router import Router
from symphony_fl.society.routing.track_record import FEATURES, PRIOR, Discounted, TrackRecord
from symphony_fl.society.routing.ucb import UCB

WANTED = Requirements(("add",))


def bid(name: str, confidence: float = 0.5, cost: float = 0.0, seconds: float = 1.0) -> Bid:
    return Bid(name, b"", Terms(confidence, 1.0, 0.0, seconds, cost))


def first(router: Router, *bids: Bid) -> str:
    return router.rank(WANTED, bids, 10.0)[0].bid.provider


def test_sums_decay_by_addition_and_by_count() -> None:
    sums = Discounted(keep=0.5, half_life=10.0, most=2)
    sums.add("a", 0, 1.0)
    sums.add("a", 0, 0.0)
    assert sums.get("a", 0) == (0.5, 1.5)
    assert sums.get("a", 10) == (0.25, 0.75)
    sums.add("b", 10, 1.0)
    sums.add("c", 10, 1.0)  # there is room for two
    assert sums.get("a", 10) == (0.0, 0.0)


def test_reported_confidence_counts_until_there_are_outcomes() -> None:
    record = TrackRecord(keep=1.0, half_life=float("inf"))
    (choice,) = record.observe(WANTED, [bid("a", 0.9, seconds=10.0)], 10.0)
    features = dict(zip(FEATURES, choice.features, strict=True))
    assert features["past"] == features["confidence"] == 0.9
    assert (features["latency"], features["reputation"], features["availability"]) == (0.5, 1.0, 1.0)
    record.learn(choice, None)
    (choice,) = record.observe(WANTED, [bid("a", 0.9)], 10.0)
    after = dict(zip(FEATURES, choice.features, strict=True))
    # It had promised 0.9 with even odds to be in time, and earned nothing.
    assert after["reputation"] == pytest.approx(PRIOR / (PRIOR + 0.45), rel=1e-4)
    assert after["past"] == pytest.approx(PRIOR * 0.9 * after["reputation"] / (PRIOR + 1))
    assert after["availability"] == pytest.approx(PRIOR / (PRIOR + 1), rel=1e-3)


def test_the_fixed_rule_weighs_past_performance_against_cost() -> None:
    rule = FixedRule({"past": 1.0}, cost_weight=0.1)
    assert first(rule, bid("good", 0.9, 3.0), bid("cheap", 0.7, 0.0)) == "cheap"
    assert first(rule, bid("good", 0.9, 1.0), bid("cheap", 0.7, 0.0)) == "good"
    with pytest.raises(ValueError, match="charm: must be among one, similarity"):
        FixedRule({"charm": 1.0})


def test_ucb_tries_everyone_and_then_returns_to_the_best() -> None:
    router, worth = UCB(), {"a": 0.2, "b": 0.9, "c": 0.2}
    taken = []
    for _ in range(60):
        choice = router.rank(WANTED, [bid(name) for name in worth], 10.0)[0]
        router.learn(choice, worth[choice.bid.provider])
        taken.append(choice.bid.provider)
    assert set(taken[:3]) == set(worth)
    assert taken[30:].count("b") > 25


def test_linucb_learns_by_ridge_regression() -> None:
    router = LinUCB(gamma=1.0)
    choice = router.rank(WANTED, [bid("a", 0.8)], 10.0)[0]
    router.learn(choice, 0.25)
    x = choice.features
    start = np.array([float(name == "past") for name in FEATURES])
    expected = np.linalg.solve(np.eye(len(x)) + np.outer(x, x), start + 0.25 * x)
    assert list(router.worth().values()) == pytest.approx(expected.tolist())


@pytest.mark.parametrize("make", [FixedRule, UCB, LinUCB])
def test_learned_state_survives_json(make: Callable[[], Router]) -> None:
    router, restored = make(), make()
    bids = [bid("a", 0.9), bid("b", 0.6)]
    for _ in range(20):
        choice = router.rank(WANTED, bids, 10.0)[0]
        router.learn(choice, 0.0 if choice.bid.provider == "a" else 1.0)
    restored.load_state(json.loads(json.dumps(router.state())))
    assert restored.state() == router.state()
    assert first(restored, *bids) == first(router, *bids) == "b"


def test_the_learned_router_beats_the_fixed_rule_where_agents_change() -> None:
    """A small case of `symphony bench routing`."""
    lost = {name: curve[-1] for name, curve in compare(draw(200, 20, 2000, 1), PAPER_RULES[4], {}).items()}
    assert lost["LinUCB"] < 0.7 * lost["fixed rule"] < 0.7 * lost["random"]


def test_a_bad_agent_loses_its_tasks_and_returns_after_it_recovered() -> None:
    found = recovery(LinUCB(), LinUCB(), seed=1)
    assert found.before > 0.9
    assert found.tasks_until_gone <= 50
    assert found.share_while_bad < 0.05
    assert found.requests_until_back is not None and found.requests_until_back <= 100
    assert found.liar_tasks < 20
