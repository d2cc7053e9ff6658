"""The examples of plug-ins in real runs: a skill, a rule and a dataset from outside the package, in one recipe."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from strategies.server_app import NoRoundError
from symphony_fl import api

ROOT = Path(__file__).resolve().parents[2]
MINE = ROOT / "examples" / "plugins" / "mine.yaml"


def test_examples_are_short() -> None:
    for file in (*MINE.parent.glob("*.py"), MINE):
        limit = 60 if file.name == "spelling.py" else 40  # a source with its own proposer and judge
        assert len(file.read_text().splitlines()) <= limit, file


SMALL = "tracking.agents=false tracking.plots=false limits.at_once=1 agents=2 rounds=1".split()


def test_a_run_with_all_of_them(play: Callable[..., dict[str, Any]], tmp_path: Path) -> None:
    figures = play(str(MINE), *SMALL)
    _check(api.Result(api.load_recipe(MINE, SMALL), tmp_path / "run", figures))


@pytest.mark.slow
@pytest.mark.warm
def test_a_run_in_process(symphony_home: Path) -> None:
    _check(api.run(MINE, SMALL, in_process=True, progress=None))


def _check(result: api.Result) -> None:
    assert result.figures["status"] == "completed"
    assert [entry.rpartition("/")[2].partition("#")[0] for entry in result.recipe.plugins] == [
        "vowels.py",
        "bounded.py",
    ]
    history = result.history()
    asked = history[history.kind == "evaluate"]
    assert {"accuracy/vowels", "accuracy/mirror", "accuracy/reverse"} <= set(asked.columns)
    assert set(history.kind) == {"train", "evaluate", "bytes", "server"} and len(asked) == 4
    assert len(result.plot().axes) == 2


@pytest.mark.weekly
@pytest.mark.warm
def test_through_flower_it_is_the_same(symphony_home: Path) -> None:
    here = api.run(MINE, in_process=True, progress=None)
    through = api.run(MINE, progress=None)
    assert through.figures["adapter_digests"] == here.figures["adapter_digests"]


def test_a_run_in_which_every_round_fails_has_failed(play: Callable[..., object], tmp_path: Path) -> None:
    text = (MINE.parent / "bounded.py").read_text().replace("bounded", "broken")
    bad = tmp_path / "broken.py"
    bad.write_text(
        text.replace("        moved = super()", '        raise ValueError("my bug")\n        moved = super()')
    )
    words = [f"plugins=[{bad}]", "exchange.rule=broken", "agents=2", "rounds=2", "learner.steps=1"]
    with pytest.raises(
        NoRoundError, match=r"no agent finished round 2; the first failure: agent \d: .*my bug"
    ):
        play("smoke", *words, "tracking.agents=false", "tracking.plots=false")
