"""MLflow's environment variables and deleted experiments."""

import pytest
from empty_store import empty_store
from mlflow import MlflowClient

from symphony_fl.cli.main import main
from symphony_fl.config.recipe import load_recipe
from symphony_fl.environment import hide_password
from symphony_fl.launch.run_directory import prepare_folder
from symphony_fl.storage.folders import FolderError, default_tracking_uri
from symphony_fl.tracking.destination import EXPERIMENT_VARIABLE, FILE, URI_VARIABLE, resolve_destination
from symphony_fl.tracking.mlflow_runs import find_runs
from symphony_fl.tracking.mlflow_store import find_deleted_experiment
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
