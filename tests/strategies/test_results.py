"""A run's summary of its components, from a constructed history."""

from __future__ import annotations

from pathlib import Path

import pytest

from strategies.results import parts
from symphony_fl.config.recipe import load_recipe
from symphony_fl.metrics.history import Event, History

SKILLS = ["reverse", "sort", "max"]


def _evaluated(folder: Path, scores: dict[int, list[float]]) -> History:
    history = History(folder / "history.jsonl", write=True)
    for agent, row in scores.items():
        metrics = {f"accuracy/{skill}": score for skill, score in zip(SKILLS, row, strict=True)}
        history.add(Event("evaluate", 3, agent, metrics))
    return history


def test_expertise_is_that_of_a_skills_owner_against_all_others(tmp_path: Path) -> None:
    """Agent 0 has `reverse` and `max`, agent 1 `sort`."""
    recipe = load_recipe("given_tasks", ["agents=2", f"tasks.skills=[{','.join(SKILLS)}]"])
    found = parts(recipe, _evaluated(tmp_path, {0: [0.9, 0.3, 0.7], 1: [0.5, 0.8, 0.4]}))["expertise"]
    assert found["own"] == pytest.approx((0.9 + 0.7 + 0.8) / 3)
    assert found["others"] == pytest.approx((0.3 + 0.5 + 0.4) / 3)
    assert float(found["diversity"]) > 0.01


def test_where_all_have_all_skills_there_is_no_expertise(tmp_path: Path) -> None:
    recipe = load_recipe("given_tasks", ["agents=2", f"tasks.skills=[{','.join(SKILLS)}]", "tasks.split=all"])
    assert "expertise" not in parts(recipe, _evaluated(tmp_path, {0: [0.9, 0.3, 0.7]}))
    assert "expertise" not in parts(load_recipe("given_tasks"), History(tmp_path / "none" / "history.jsonl"))
