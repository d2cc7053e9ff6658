"""MLflow's environment variables and deleted experiments."""

import json
from pathlib import Path

import pytest
from empty_store import empty_store
from in_this_process import run_here
from mlflow import MlflowClient
from trained_run import save_model, write_rows

from symphony_fl.cli.main import main
from symphony_fl.config.recipe import load_recipe
from symphony_fl.environment import hide_password
from symphony_fl.launch.run_directory import prepare_folder
from symphony_fl.learning.skills import SKILLS
from symphony_fl.storage.completions import Completion
from symphony_fl.storage.folders import FolderError, default_tracking_uri
from symphony_fl.tracking.destination import EXPERIMENT_VARIABLE, FILE, URI_VARIABLE, resolve_destination
from symphony_fl.tracking.mlflow_runs import find_runs
from symphony_fl.tracking.mlflow_store import find_deleted_experiment
from symphony_fl.tracking.runs import stored_rows
from symphony_fl.tracking.tracker import open_tracker


@pytest.fixture(autouse=True)
def uri(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("SYMPHONY_HOME", str(tmp_path / "home"))
    monkeypatch.setenv(URI_VARIABLE, "sqlite:///mlflow.db")
    monkeypatch.setenv(EXPERIMENT_VARIABLE, "team")
    return empty_store(tmp_path)


def test_a_run_logs_to_the_destination_it_was_created_with(uri, tmp_path, monkeypatch):
    recipe, folder = load_recipe("smoke"), tmp_path / "run"
    assert "mlflow.db" not in prepare_folder(recipe, folder).read_text(), "the recipe is sent to devices"
    monkeypatch.delenv(URI_VARIABLE)
    monkeypatch.setenv(EXPERIMENT_VARIABLE, "other")
    open_tracker(recipe, "run", folder).finish("FINISHED")
    assert [run.status for run in find_runs(uri, "team")] == ["FINISHED"]


@pytest.mark.integration
def test_an_inherited_store_gets_no_text(uri, tmp_path, monkeypatch, request):
    request.addfinalizer(lambda: SKILLS.pop("notes", None))
    monkeypatch.setattr("sys.argv", ["symphony", "train", "--template", "SECRET"])
    source = write_rows(tmp_path / "SECRET.csv", [(f"SECRET {n}", "SECRET") for n in range(4)])
    rows = {"name": "notes", "source": str(source), "answer": "intent"}
    rows |= {"template": "SECRET {text}", "test": str(write_rows(tmp_path / "test.csv", [("SECRET", "a")]))}
    recipe = {
        "agents": 1,
        "rounds": 1,
        "strategy": "isolated",
        "description": "SECRET",
        "model": {"name": str(save_model(tmp_path / "model"))},
        "learner": {"name": "grpo", "steps": 1, "prompts": 1, "samples": 2, "max_new_tokens": 16},
        "tasks": {"skills": ["notes"], "rows": [rows], "prompt": "chat", "system": "SECRET"},
        "tracking": {"completions": 5, "plots": False},
    }
    (tmp_path / "mine.yaml").write_text(json.dumps(recipe))
    run_here("mine.yaml", [], tmp_path / "run")
    monkeypatch.delenv(URI_VARIABLE)
    assert run_here("mine.yaml", ["rounds=2"], tmp_path / "run")["mlflow_metrics_only"]
    assert main(["report", "--run", "run", "--samples", "1"]) == 0

    assert "SECRET" in (tmp_path / "run/completions.json").read_text()
    assert not any(b"SECRET" in file.read_bytes() for file in tmp_path.glob("mlflow.db*"))
    assert not any(map(Path.is_file, tmp_path.glob("artifacts/**/*")))
    (run,) = find_runs(uri, "team")
    assert run.metrics["result/rounds"] == 2
    assert (run.params["learner.steps"], run.params["tasks.prompt"]) == ("1", "chat")


@pytest.mark.parametrize("store", ["inherited", "named", "default"])
def test_only_a_named_or_the_default_store_gets_traces_and_files(store, uri, tmp_path, monkeypatch):
    if store == "default":
        (tmp_path / "home").mkdir()
        monkeypatch.setenv(URI_VARIABLE, empty_store(tmp_path / "home"))
    recipe = load_recipe("smoke", [f"tracking.uri={uri}"] * (store == "named"))
    tracker = open_tracker(recipe, "run", prepare_folder(recipe, tmp_path / "run").parent)
    tracker.artifact(tmp_path / "run/recipe.json")
    tracker.traces([Completion(0, "test", "request", "reply", "answer", 1.0, "")])
    tracker.finish("FINISHED")
    kinds = {json.loads(line)["do"] for line in (tmp_path / "run/tracking.jsonl").read_text().splitlines()}
    assert kinds - {"create", "finish"} == (set() if store == "inherited" else {"artifact", "trace"})


def test_runs_in_an_inherited_store_that_differ_in_a_text_stay_apart(uri, tmp_path):
    for name in ("a", "b"):
        recipe = load_recipe("smoke", [f"tasks.system={name}"])
        open_tracker(recipe, name, prepare_folder(recipe, tmp_path / name).parent).finish("FINISHED")
    assert len(stored_rows(uri, "team")) == 2


def test_the_recipe_overrides_the_environment():
    assert resolve_destination("sqlite:////mine.db", "mine") == ("sqlite:////mine.db", "mine")


def test_a_run_created_without_the_variables_stays_in_the_default_store(tmp_path):
    (tmp_path / "recipe.json").touch()
    assert resolve_destination(folder=tmp_path) == (default_tracking_uri(), "symphony-fl")


@pytest.mark.parametrize(("text", "message"), [('{"version": 2}', "upgrade"), ("[", "corrupt")])
def test_unreadable_saved_variables_are_rejected(tmp_path, text, message):
    (tmp_path / "recipe.json").touch()
    (tmp_path / FILE).write_text(text)
    with pytest.raises(FolderError, match=f"{FILE}: .*{message}"):
        resolve_destination(folder=tmp_path)


@pytest.mark.parametrize("command", ["run", "compare"])
def test_a_deleted_experiment_is_reported_before_the_run(uri, tmp_path, capsys, command):
    client = MlflowClient(uri)
    experiment = client.create_experiment("team")
    assert find_deleted_experiment(uri, "team") is None
    client.delete_experiment(experiment)
    assert find_deleted_experiment(uri, "team") == experiment
    assert main([command, "smoke"]) == 2
    assert f"mlflow experiments restore --experiment-id {experiment}" in capsys.readouterr().err
    assert not (tmp_path / "home/runs").exists()


def test_passwords_are_hidden():
    assert hide_password("postgresql://me:p@ss@host:5432/db") == "postgresql://me:***@host:5432/db"
    assert hide_password("http://host:5000/a@b") == "http://host:5000/a@b"
