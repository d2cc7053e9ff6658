"""Extending, renaming and rejecting the resumption of finished runs."""

import json
import shutil

import pytest
from in_this_process import play as play_recipe

from clients.home.home import Home
from clients.home.pins import PinsError
from strategies.roster import RosterError
from symphony_fl.cli.main import main
from symphony_fl.config.recipe import load_recipe
from symphony_fl.launch.run_directory import load_resumed_recipe, read_run_name
from symphony_fl.metrics.history import History
from symphony_fl.tracking.mlflow_runs import find_runs

SMALL = "agents=2 learner.steps=1 learner.prompts=8 tasks.held_out=2 tracking.plots=false".split()


def resume(folder, *overrides):
    return play_recipe(load_resumed_recipe(folder, overrides), folder)


def read_files(folder):
    return {
        path: path.read_bytes() for path in folder.rglob("*") if path.is_file() and path.suffix != ".lock"
    }


def find_tracked(result):
    (run,) = [run for run in find_runs(result["mlflow_uri"], "symphony-fl") if run.id == result["mlflow_run"]]
    return run


@pytest.mark.integration
def test_a_renamed_and_extended_run_equals_an_uninterrupted_one(play, tmp_path):
    expected = play("smoke", *SMALL, "rounds=3", folder="whole")
    first = play("smoke", *SMALL, "rounds=1")
    folder = (tmp_path / "run").rename(tmp_path / "best run")

    result = resume(folder, "rounds=3")

    assert result["adapter_digests"] == expected["adapter_digests"] != first["adapter_digests"]
    assert load_recipe(str(folder / "recipe.json")).rounds == 3
    tracked = find_tracked(first)
    assert (tracked.status, tracked.params["rounds"], tracked.metrics["result/rounds"]) == (
        "FINISHED",
        "3",
        3,
    )
    assert resume(folder)["adapter_digests"] == result["adapter_digests"]
    assert "refused" not in json.loads((folder / "tracking.json").read_text())["state"]
    shutil.rmtree(folder / "agents")  # as on the server of a network
    assert read_run_name(folder) == "run"


@pytest.mark.integration
@pytest.mark.parametrize("name", ["async_gossip", "sync_centralized", "async2_decentralized"])
def test_other_strategies_can_be_extended(play, tmp_path, name):
    play(name, *SMALL, "agents=4", "learner.samples=2", "tracking.agents=false", "rounds=4")
    result = resume(tmp_path / "run", "rounds=8")
    history = History(tmp_path / "run/history.jsonl")
    assert (result["status"], history.rounds("evaluate")[-1]) == ("completed", 8)
    assert not any(history.mean("train", "rollouts/missing").values())


@pytest.mark.integration
@pytest.mark.parametrize("version", [1, 2])
def test_a_pinned_recipe_can_be_extended_twice(symphony_home, tmp_path, version):
    recipe = load_recipe("smoke", [*SMALL, "rounds=1"]).model_copy(update={"version": version})
    folder = tmp_path / "run"
    play_recipe(recipe, folder)
    dids = {key: agent["did"] for key, agent in json.loads((folder / "agents.json").read_text()).items()}
    (folder / "agents/0000/peers.json").write_text(json.dumps({"agents": dids, "recipe": recipe.digest}))
    for rounds in (2, 3):
        assert resume(folder, f"rounds={rounds}")["rounds"] == rounds
    assert load_resumed_recipe(folder).identity == recipe.identity
    extended, home = load_resumed_recipe(folder), folder / "agents/0000"
    with pytest.raises(PinsError):
        Home(home).check(extended.model_copy(update={"seed": 1}))
    with pytest.raises(PinsError):
        Home(tmp_path / "new-run", home).check(extended)


@pytest.mark.integration
def test_a_resume_that_agents_reject_changes_nothing(play, tmp_path):
    result, folder = play("smoke", *SMALL), tmp_path / "run"
    for file in folder.glob("agents/*/founding.json"):
        file.write_text("corrupt")
    before = read_files(folder)
    with pytest.raises(RosterError):
        resume(folder, "rounds=5")
    assert read_files(folder) == before
    assert find_tracked(result).status == "FINISHED"


@pytest.mark.integration
def test_invalid_overrides_change_nothing(play, tmp_path, capsys):
    play("fedavg", *SMALL, "rounds=2")
    before = read_files(tmp_path)
    for override, message in {
        "seed=1": "can change only rounds",
        "rounds=1": "must be above 2",
        "rounds=many": "many",
        "30": "key=value",
        "rounds=3": "cannot be resumed",
    }.items():
        assert main(["resume", str(tmp_path / "run"), override]) == 2
        assert message in capsys.readouterr().err
    assert read_files(tmp_path) == before
