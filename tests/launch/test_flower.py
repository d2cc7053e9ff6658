"""Launching a run through Flower, and the checks before it."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.launch.feasible import check_simulated
from symphony_fl.launch.flower import _stream_flwr, run_recipe, simulation_of, started
from symphony_fl.launch.local_superlink import LaunchError, SuperLink
from symphony_fl.launch.ray_cluster import ADDRESS
from symphony_fl.launch.run_directory import open_launch, prepare_folder

NOWHERE = SuperLink({}, "a-network")


def test_a_folder_of_another_recipe_is_left_unchanged(tmp_path: Path) -> None:
    kept = load_recipe("smoke").to_json()
    (tmp_path / "recipe.json").write_text(kept)
    with pytest.raises(RecipeError, match="run-dir = .*: contains a run of a different recipe"):
        run_recipe(NOWHERE, load_recipe("smoke", ["seed=1"]), tmp_path, print)
    assert (tmp_path / "recipe.json").read_text() == kept


def test_a_failed_launch_keeps_the_previous_result_and_settings(tmp_path: Path) -> None:
    prepare_folder(load_recipe("smoke"), tmp_path)
    (tmp_path / "result.json").write_text('{"status": "completed"}')
    (tmp_path / "resources.json").write_text("{}")
    before = {file: file.read_bytes() for file in tmp_path.iterdir()}
    with pytest.raises(LaunchError), open_launch(load_recipe("smoke", ["rounds=9"]), tmp_path) as launch:
        assert load_recipe(str(launch.recipe_file)).rounds == 9
        assert launch.read_result() == {}
        (tmp_path / "resources.json").write_text('{"threads": 2}')
        raise LaunchError
    assert {file: file.read_bytes() for file in tmp_path.iterdir()} == before


def test_devices_require_one_agent_per_node(tmp_path: Path) -> None:
    with pytest.raises(RecipeError, match="agents_per_node = 2: must be 1 on a network of devices"):
        run_recipe(NOWHERE, load_recipe("smoke", ["agents_per_node=2"]), tmp_path / "run", print)
    assert not (tmp_path / "run").exists()


def test_simulation_resources_follow_the_recipe(monkeypatch: pytest.MonkeyPatch) -> None:
    plain = load_recipe("smoke", ["agents=5", "agents_per_node=2", "limits.at_once=0"])
    assert simulation_of(plain) == "num-supernodes=3 client-resources-num-cpus=1"
    shared = load_recipe("smoke", ["model.device=cuda", "limits.gpu_share=0.5"])
    assert simulation_of(shared, 2) == "num-supernodes=3 client-resources-num-cpus=1 init-args-num-cpus=2"
    monkeypatch.setenv(ADDRESS, "127.0.0.1:6379")
    assert simulation_of(shared, 2).endswith("client-resources-num-cpus=1 client-resources-num-gpus=0.5")


def test_an_ineffective_gpu_share_is_rejected() -> None:
    check_simulated(load_recipe("smoke", ["limits.gpu_share=0.5", "model.device=cuda"]), in_process=False)
    with pytest.raises(RecipeError, match="limits.gpu_share = 0.5: has no effect"):
        check_simulated(load_recipe("smoke", ["limits.gpu_share=0.5"]), in_process=False)


def test_flwr_run_output_gives_the_run_id_or_the_error() -> None:
    lines = iter(["Note: kept\n", "Successfully started run 1742 in federation @none/default\n", "the log\n"])
    assert started(lines) == 1742 and list(lines) == ["the log\n"]
    refused = [
        "\n",
        "╭─ Error ───────╮\n",
        "│ Unauthenticated, │\n",
        "│ log in         │\n",
        "╰────────────────╯\n",
    ]
    with pytest.raises(LaunchError, match="^flwr run failed: Unauthenticated, log in$"):
        started(refused)


def test_a_silent_flwr_process_ends_with_its_reader() -> None:
    """It would notice only at its next line, which may be a round away."""
    here = SuperLink(dict(os.environ))
    with (
        pytest.raises(SystemExit),
        _stream_flwr(here, ["sh", "-c", "echo up; exec sleep 1000"]) as lines,
    ):
        assert next(iter(lines)) == "up\n"
        raise SystemExit
