"""Agents whose CPUs rounded theta_0 differently still agree on one, in real runs."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pytest
from flwr.app import ConfigRecord
from loopback import real_network

from clients.agents import base_agent
from clients.agents.agent import Agent
from clients.home.home import Home
from clients.protocol.messages import pack_greeting
from strategies.common_start import agree_on_start
from strategies.roster import Roster, RosterError
from symphony_fl.build.checks import check_recipe
from symphony_fl.build.learners import recipe_start, start_base
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import load_recipe
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.storage.folders import home_folder

RECIPE = check_recipe(load_recipe("given_tasks", ["agents=3", "tasks.skills=[reverse,sort,max]"]))


def _machines(monkeypatch: pytest.MonkeyPatch, *off: float) -> None:
    """Agent i computes a theta_0 whose entries are all off by ``off[i]``."""

    def another(recipe: Recipe, policy: Policy, agent: int, home: Path) -> tuple[np.ndarray, bytes]:
        start, base = recipe_start(recipe, policy, agent, home)
        start = start + np.float32(off[agent])
        return start, start_base(policy, start) if off[agent] else base

    monkeypatch.setattr(base_agent, "recipe_start", another)


def _gathered(folder: Path, recipe: Recipe = RECIPE) -> Roster:
    """The roster of a run whose agents have agreed, and were greeted again."""
    roster = Roster(recipe.agents, pack_greeting("a-run", recipe))
    with real_network(recipe, folder).working() as grid:
        roster.gather(grid, 60.0)
        agree_on_start(grid, roster, recipe, ConfigRecord({"run": "a-run", "digest": recipe.digest}))
        again = Roster(recipe.agents, pack_greeting("a-run", recipe))
        again.gather(grid, 60.0)
    assert [member.start for member in again.members()] == [member.start for member in roster.members()]
    return roster


def test_who_differs_takes_the_start_of_the_others(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    _machines(monkeypatch, 0.0, 1e-6, 0.0)
    roster = _gathered(tmp_path)
    assert len({member.start for member in roster.members()}) == 1
    agents = [Agent(Home(home_folder(tmp_path, n)), n, RECIPE, "a-run") for n in range(3)]
    assert np.array_equal(agents[0].initial, agents[1].initial) and agents[0].base != agents[1].base
    assert np.array_equal(agents[0].state.adapter, agents[1].state.adapter)


def test_agents_that_do_not_gossip_are_refused_by_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    _machines(monkeypatch, 0.0, 1e-6, 0.0)
    recipe = check_recipe(load_recipe("fedavg", ["agents=3", "tasks.skills=[reverse,sort,max]"]))
    with pytest.raises(RosterError, match=r"have different initial adapters \(agent 0: \w+, agent 1: "):
        _gathered(tmp_path, recipe)


def test_a_start_from_far_away_is_not_taken(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Two of three agents hold one that lies far from the untrained adapter; the third keeps to its own."""
    _machines(monkeypatch, 1e-3, 1.0, 1.0)
    with pytest.raises(RosterError, match="from the untrained adapter"):
        _gathered(tmp_path)
