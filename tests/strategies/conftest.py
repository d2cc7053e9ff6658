"""The ServerApp's rounds over Flower's real grid, in this process."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest
from empty_store import empty_store
from flwr.serverapp import Grid
from loopback import Loopback, Play

from clients.protocol.messages import pack_greeting
from strategies import server_app
from strategies.asynchrony import dispatcher
from strategies.roster import Roster
from symphony_fl.config.options import Recipe
from symphony_fl.metrics.history import History
from symphony_fl.tracking.tracker import Tracker


@pytest.fixture(scope="module")
def uri(tmp_path_factory: pytest.TempPathFactory) -> str:
    """One store for all tests of a module."""
    return empty_store(tmp_path_factory.mktemp("mlflow"))


@pytest.fixture
def play(tmp_path: Path, uri: str) -> Play:
    """play(recipe, loop) -> history: the ServerApp's rounds, on nodes that are there already."""

    def rounds(
        recipe: Recipe, loop: Loopback, name: str = "run", around: Callable[[Grid], Grid] = lambda grid: grid
    ) -> History:
        folder = tmp_path / name
        folder.mkdir(exist_ok=True)
        history = History(folder / "history.jsonl", write=True)
        tracker = Tracker(uri, recipe, name, folder)
        greeting = pack_greeting(name, recipe)
        with loop.working() as grid:
            roster = Roster(recipe.agents, greeting)
            wrapped, run = around(grid), server_app.Run(recipe, name, folder)
            server_app._gather_agents(wrapped, run, roster)
            server_app._run_strategy(wrapped, run, roster, history, tracker)
        return history

    return rounds


@pytest.fixture(autouse=True)
def impatient(monkeypatch: pytest.MonkeyPatch) -> None:
    """Backing off and looking around take tests' time, not people's."""
    monkeypatch.setattr(dispatcher, "BACKOFF_SECONDS", 0.05)
    monkeypatch.setattr(dispatcher, "MOST_BACKOFF", 0.2)
    monkeypatch.setattr(dispatcher, "REFRESH_SECONDS", 0.05)
