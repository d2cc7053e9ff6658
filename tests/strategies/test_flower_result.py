"""Every strategy returns its metrics in Flower's `Result`."""

from __future__ import annotations

from pathlib import Path

import pytest
from flwr.app import ArrayRecord, ConfigRecord
from loopback import real_network, recipe_of

from clients.protocol.messages import pack_greeting
from strategies.build import build_strategy
from strategies.recorder import Recorder
from strategies.roster import Roster
from symphony_fl.metrics.history import History
from symphony_fl.tracking.tracker import Tracker


@pytest.mark.parametrize("name", ["gossip", "isolated", "async_gossip", "sync_centralized"])
def test_the_result_matches_the_history(name: str, tmp_path: Path, uri: str) -> None:
    recipe = recipe_of(name, "rounds=2", "learner.steps=1", "tasks.held_out=2")
    history = History(tmp_path / "history.jsonl", write=True)
    tracker = Tracker(uri, recipe, "run", tmp_path)
    recorder = Recorder(
        history, tracker, agents=recipe.agents, rounds=2, evaluate_every=2, skills=recipe.tasks.skills
    )
    roster = Roster(recipe.agents, pack_greeting("run", recipe))
    config = ConfigRecord({"run": "run", "digest": recipe.digest})

    with real_network(recipe, tmp_path).working() as grid:
        roster.gather(grid, 60)
        strategy = build_strategy(recipe, roster, recorder, 0)
        result = strategy.start(grid, ArrayRecord(), 2, train_config=config, evaluate_config=config)

    rewards = history.mean("train", "reward/local")
    assert {round: dict(metrics) for round, metrics in result.train_metrics_clientapp.items()} == {
        round: {"reward": rewards[round]} for round in (1, 2)
    }
    assert list(result.evaluate_metrics_clientapp) == [2]
    final = result.evaluate_metrics_clientapp[2]
    assert final["accuracy"] == history.mean("evaluate", "accuracy/mean")[2]
    assert (final["bytes-sent"] > 0) == recipe.gossips
