"""The location and contents of tracked runs."""

from __future__ import annotations

import subprocess
import sys
import time
from pathlib import Path

import pytest
from empty_store import empty_store
from mlflow import MlflowClient

from symphony_fl.config.recipe import load_recipe
from symphony_fl.launch.run_directory import prepare_folder
from symphony_fl.tracking.mlflow_store import log_summary, make_store
from symphony_fl.tracking.tracker import Tracker, ended_run


def test_artifacts_are_next_to_the_store_for_any_working_folder(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Flower runs a ServerApp in a folder of its own, which is deleted after the run."""
    gone, home, run = tmp_path / "gone", tmp_path / "home", tmp_path / "run"
    for folder in (gone, home, run):
        folder.mkdir()
    monkeypatch.chdir(gone)
    uri = empty_store(home)
    tracker = Tracker(uri, load_recipe("smoke", []), "test", run)
    (run / "result.json").write_text("{}")
    tracker.artifact(run / "result.json", "plots")
    tracker.finish("FINISHED")
    log_summary(uri, "summary", [run / "result.json"])
    assert list(gone.iterdir()) == []
    assert len(list(home.glob("artifacts/symphony-fl/**/result.json"))) == 2
    assert MlflowClient(uri).list_artifacts(tracker.parent, "plots")[0].path == "plots/result.json"


def test_a_failing_analysis_leaves_the_run_finished(tmp_path):
    uri = empty_store(tmp_path)
    recipe = load_recipe("smoke", [f"tracking.uri={uri}"])
    (tmp_path / "run").mkdir()
    with pytest.raises(ZeroDivisionError), ended_run(recipe, tmp_path / "run") as tracker:
        parent = tracker.parent
        raise ZeroDivisionError
    assert MlflowClient(uri).get_run(parent).info.status == "FINISHED"


def test_a_run_logs_its_origin_and_its_outputs(tmp_path: Path) -> None:
    uri = empty_store(tmp_path)
    recipe = load_recipe("smoke", [])
    prepare_folder(recipe, tmp_path / "run")
    tracker = Tracker(uri, recipe, "test", tmp_path / "run")
    adapter = tmp_path / "run" / "agents" / "0001" / "adapter"
    adapter.mkdir(parents=True)
    (adapter / "adapter_config.json").write_text("{}")
    for _ in range(2):  # a resumed run tells it again
        tracker.adapter(1, adapter, 2, {"base.digest": "abc"})
    tracker.finish("FINISHED")
    client = MlflowClient(uri)
    run = client.get_run(tracker.parent)
    tags = run.data.tags
    assert tags["mlflow.note.content"] == recipe.description and tags["mlflow.user"]
    assert tags["mlflow.source.name"] and tags["commit"] and "cores" in tags["machine"]
    experiment = client.get_experiment(run.info.experiment_id)
    assert experiment.tags["mlflow.experimentKind"] == "custom_model_development"
    assert (
        tracker.link
        == f"#/experiments/{experiment.experiment_id}/runs/{tracker.parent}?workflowType=machine_learning"
    )
    (model,) = client.search_logged_models([experiment.experiment_id])
    (child,) = client.search_runs([experiment.experiment_id], "tags.agent = '1'")
    assert model.source_run_id == child.info.run_id and model.tags["base.digest"] == "abc"
    assert [output.model_id for output in child.outputs.model_outputs] == [model.model_id]
    assert list(tmp_path.glob("artifacts/**/adapter_config.json"))


def test_a_run_that_is_resumed_is_running_again(tmp_path: Path) -> None:
    uri, recipe = empty_store(tmp_path), load_recipe("smoke", ["tracking.agents=false"])
    first = Tracker(uri, recipe, "test", tmp_path)
    first.finish("KILLED")
    client = MlflowClient(uri)
    assert client.get_run(first.parent).info.status == "KILLED"
    second = Tracker(uri, recipe, "test", tmp_path)
    second.settle()
    assert second.parent == first.parent and client.get_run(first.parent).info.status == "RUNNING"
    second.finish("FINISHED")
    assert client.get_run(first.parent).info.status == "FINISHED"


@pytest.mark.slow
@pytest.mark.parametrize("uri", ["sqlite:///{folder}/mlflow.db", "localhost:5000"])
def test_a_run_continues_if_its_store_cannot_be_opened(uri: str, tmp_path: Path) -> None:
    (tmp_path / "mlflow.db").write_text("no database")
    run = tmp_path / "run"
    run.mkdir()
    tracker = Tracker(uri.format(folder=tmp_path), load_recipe("smoke", []), "test", run)
    tracker.settle()
    tracker.run(1, {"accuracy/mean": 0.5})
    tracker.finish("FINISHED")
    assert tracker.pending > 2, "all of it waits for a replay"


@pytest.mark.integration
def test_a_store_killed_during_creation_is_recreated(tmp_path: Path) -> None:
    """MLflow cannot open a file in which only some of its tables are."""
    uri = f"sqlite:///{tmp_path / 'mlflow.db'}"
    code = f"from symphony_fl.tracking.mlflow_store import make_store; make_store({uri!r})"
    making = subprocess.Popen([sys.executable, "-c", code])
    aside = tmp_path / ".mlflow.db.new"
    while not (aside.exists() and aside.stat().st_size > 50_000):  # some tables are there
        assert making.poll() is None
        time.sleep(0.01)
    making.kill()
    making.wait()
    assert not (tmp_path / "mlflow.db").exists()
    make_store(uri)
    assert [item.name for item in MlflowClient(uri).search_experiments()] == ["Default"]
    assert {path.name for path in tmp_path.iterdir()} <= {"mlflow.db", ".mlflow.db.lock"}
