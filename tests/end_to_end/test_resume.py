"""`kill -9` at random instants of a real run: every home opens at a whole round, and the resumed run ends with the
same adapters as one that was never killed."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

import in_this_process
import numpy as np
import pytest
from kill_all import kill_all

from clients.home.home import Home
from examples import THOROUGH
from symphony_fl.build.checks import check_recipe
from symphony_fl.config.recipe import load_recipe
from symphony_fl.launch.run_directory import prepare_folder

pytestmark = pytest.mark.warm

Run = Callable[..., dict[str, Any]]


def _symphony(*arguments: str, log: Path) -> subprocess.Popen[bytes]:
    with log.open("ab") as output:
        return subprocess.Popen(
            [sys.executable, "-m", "symphony_fl.cli.main", *arguments],
            stdout=output,
            stderr=subprocess.STDOUT,
        )


def _rounds(folder: Path) -> list[int]:
    """Rounds of the homes that exist; raises HomeError if one does not open."""
    states = [Home(home).load() for home in sorted((folder / "agents").glob("*"))]
    for state in states:
        assert state is None or state.round == 0 or state.round in state.outbox, (
            "a round is whole or not there"
        )
    return [0 if state is None else state.round for state in states]


def _identify_commits(folder: Path) -> dict[Path, int]:
    return {file: file.stat().st_mtime_ns for file in folder.glob("agents/*/state*.safetensors")}


def _wait_for_round(
    folder: Path, number: int, process: subprocess.Popen[bytes], timeout: float = float("inf")
) -> None:
    deadline = time.monotonic() + timeout
    loaded = None
    while process.poll() is None and time.monotonic() < deadline:
        commits = _identify_commits(folder)
        if commits != loaded:  # loading the homes at every poll would starve the run
            loaded = commits
            if min(_rounds(folder), default=0) >= number:
                return
        time.sleep(0.05)


def _killed_and_resumed(
    play: Run,
    tmp_path: Path,
    kills: int,
    rounds: int,
    recipe: str = "smoke",
    more: tuple[str, ...] = (),
    spread: int = 1,
    *,
    uses_flower: bool = True,
) -> None:
    """`play` gives the undisturbed result. `spread` is how many rounds the agents of the recipe may be apart.

    A start of Flower and Ray costs more than all rounds. Unless the tests are thorough, only the first start and the
    first kill between rounds use them, as does the resume after a single kill, and only with `uses_flower`.
    """
    overrides = (f"rounds={rounds}", "tasks.evaluate_every=2", "tracking.plots=false", *more)
    calm = play(recipe, *overrides, folder="calm")
    folder, log = tmp_path / "killed", tmp_path / "killed.log"
    rng = np.random.default_rng(kills)
    before = 0
    start = ("run", recipe, *overrides, "--run-dir", str(folder))
    process = _symphony(*start, *(() if THOROUGH or uses_flower else ("--in-process",)), log=log)
    for number in range(1, kills + 1):
        # The first kills come while Flower starts, the others while rounds are under way.
        if number > kills // 3:
            _wait_for_round(folder, before + 1, process)
            time.sleep(rng.uniform(0.0, 0.5))
        else:
            _wait_for_round(folder, before + 1, process, timeout=rng.uniform(5.0, 25.0) / number)
        assert process.poll() is None, f"over before kill {number}: {log.read_text()[-3000:]}"
        kill_all(process)
        found = _rounds(folder)
        assert not found or max(found) - min(found) <= spread, found
        assert min(found, default=0) >= before, "a whole round was lost"
        before = min(found, default=0)
        again = ("resume", str(folder)) if (folder / "recipe.json").exists() else start
        is_in_flower = THOROUGH or (uses_flower and (kills == 1 or number == kills // 3))
        runtime = () if is_in_flower else ("--in-process",)
        process = _symphony(*again, *runtime, "--json", str(tmp_path / "result.json"), log=log)
    assert process.wait(timeout=300) == 0, log.read_text()[-3000:]
    assert before > 0, "no kill came after a round: the test tested nothing"
    result = json.loads((tmp_path / "result.json").read_text())
    assert result["adapter_digests"] == calm["adapter_digests"]
    assert result["accuracy_after"] == calm["accuracy_after"]
    assert result["rounds"] == rounds


@pytest.mark.slow  # in test_killed.py agents are killed at any write, and in test_async_gossip.py the server stops
@pytest.mark.integration
def test_server_and_agents_killed_between_rounds_and_resumed(play: Run, tmp_path: Path) -> None:
    """All in one process, which is really killed; the tests below kill those of Flower and Ray."""
    overrides = (
        "agents=2",
        "rounds=4",
        "tasks.evaluate_every=4",
        "tracking.agents=false",
        "tracking.plots=false",
    )
    calm = play("smoke", *overrides, folder="calm")
    folder = tmp_path / "killed"
    prepare_folder(check_recipe(load_recipe("smoke", overrides)), folder)
    environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path)}
    log = (tmp_path / "killed.log").open("wb")
    with (
        log,
        subprocess.Popen(
            [sys.executable, in_this_process.__file__, str(folder)], env=environment, stdout=log, stderr=log
        ) as process,
    ):
        _wait_for_round(folder, 1, process)
        time.sleep(np.random.default_rng(0).uniform(0.0, 0.2))
        assert process.poll() is None, (tmp_path / "killed.log").read_text()[-3000:]
        process.kill()
    found = _rounds(folder)
    assert 1 <= min(found) < 4 and max(found) - min(found) <= 1, found
    assert not (folder / "result.json").exists()
    resumed = play("smoke", *overrides, folder="killed")
    assert resumed["adapter_digests"] == calm["adapter_digests"]
    assert resumed["accuracy_after"] == calm["accuracy_after"]
    assert resumed["rounds"] == 4 and resumed["status"] == "completed"


@pytest.mark.weekly  # a special case of the next test
def test_killed_once_between_rounds_and_resumed(play: Run, tmp_path: Path) -> None:
    _killed_and_resumed(play, tmp_path, kills=1, rounds=8)


@pytest.mark.integration
def test_killed_again_and_again_and_resumed(play: Run, tmp_path: Path) -> None:
    kills, rounds = (10, 30) if THOROUGH else (4, 16)
    _killed_and_resumed(play, tmp_path, kills, rounds)


@pytest.mark.integration
def test_a_trainer_and_its_workers_killed_and_resumed(play: Run, tmp_path: Path) -> None:
    """The trainer is at a step, its workers at the next; a kill may find it one behind that."""
    more = ("agents=3", "learner.prompts=8", "tasks.held_out=2", "strategy.momentum=0.3")
    _killed_and_resumed(play, tmp_path, 3, 16, "async2_decentralized", more, spread=2, uses_flower=False)


@pytest.mark.integration
def test_a_tree_of_relays_killed_and_resumed(play: Run, tmp_path: Path) -> None:
    more = ("agents=4", "exchange.rule=tree", "exchange.rule.fan_in=2", "exchange.selection=dense")
    _killed_and_resumed(play, tmp_path, 2, 16, more=more, uses_flower=False)
