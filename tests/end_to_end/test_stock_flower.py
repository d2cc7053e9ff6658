"""The app on Flower's unmodified programs, on loopback."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from checkout import copy_checkout
from own_app import write_own_app
from stock_flower import StockFlower, open_flower

from clients.home.home import Home
from symphony_fl.cli.main import main
from symphony_fl.edge.device import free_port

pytestmark = [pytest.mark.slow, pytest.mark.loopback]
SHORT = 'num-server-rounds=1 overrides="learner.steps=1 tasks.held_out=2 tracking.plots=false"'


@pytest.fixture
def flower(tmp_path: Path) -> Iterator[StockFlower]:
    copy_checkout(tmp_path / "app")
    with open_flower() as flower:
        flower.environment["SYMPHONY_HOME"] = str(tmp_path)
        yield flower


def test_the_default_simulation_runs_two_agents(flower: StockFlower, tmp_path: Path) -> None:
    flower.start_superlink("--simulation")
    assert "pass --federation-config num-supernodes=4" in flower.run_app(
        tmp_path / "app", "--run-config", "agents=4"
    )

    own = write_own_app(tmp_path / "my-app", "", "", 'overrides = ""')
    output = flower.run_app(own, "--run-config", SHORT)

    assert "accuracy after" in output and "symphony step" not in output, output
    assert "'accuracy'" in output.partition("Final results")[2], output
    (result,) = tmp_path.glob("runs/*/result.json")
    assert list(json.loads(result.with_name("agents.json").read_text())) == ["0", "1"]


@pytest.mark.parametrize("runs", [1, pytest.param(2, marks=pytest.mark.weekly)])
def test_supernodes_serve_one_run_after_another(flower: StockFlower, tmp_path: Path, runs: int) -> None:
    flower.start_superlink()
    for agent in range(2):
        config = ("--node-config", f"partition-id={agent} num-partitions=2")
        flower.start(
            "flower-supernode",
            "--insecure",
            f"--port={free_port()}",
            "--superlink",
            flower.fleet_address,
            *config,
        )

    states: dict[Path, bytes] = {}
    for seed in range(runs):
        output = flower.run_app(tmp_path / "app", "--run-config", f'recipe="smoke" seed={seed} {SHORT}')
        assert "'accuracy'" in output.partition("Final results")[2], output
        assert all(path.read_bytes() == data for path, data in states.items())
        states = {path: path.read_bytes() for path in tmp_path.glob("nodes/*/homes/*/state.safetensors")}

    assert [Home(path.parent).load().round for path in states] == [1] * 2 * runs
    assert main(["export", "--device", str(tmp_path / "nodes/0"), "--to", str(tmp_path / "adapter")]) == 0
