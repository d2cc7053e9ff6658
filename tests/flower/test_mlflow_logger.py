"""Drop-in runs reach a real MLflow store, and `symphony compare --from-mlflow` reads them."""

import json
import math
import socket
import subprocess
import sys

import numpy as np
import pytest
from empty_store import empty_store
from flwr.app import ArrayRecord, Message, MetricRecord, RecordDict
from flwr.clientapp import ClientApp
from flwr.serverapp.strategy import FedAvg
from local_grid import LocalGrid

from symphony_fl.cli.main import main
from symphony_fl.flower import GossipError, GossipStrategy, MlflowLogger, Traffic, gossip_mod
from symphony_fl.storage.folders import default_tracking_uri
from symphony_fl.tracking.mlflow_runs import find_runs, metric_series
from symphony_fl.tracking.mlflow_store import RETRIES, TIMEOUT
from symphony_fl.tracking.replay import close_killed
from symphony_fl.tracking.runs import stored_rows

app = ClientApp(mods=[gossip_mod()])


@app.train()
def train(message, context):
    arrays = ArrayRecord([message.content["arrays"]["0"].numpy() + 0.25])
    metrics = MetricRecord({"num-examples": 1, "accuracy": 1.0})
    return Message(RecordDict({"arrays": arrays, "metrics": metrics}), reply_to=message)


@app.evaluate()
def evaluate(message, context):
    accuracy = float(message.content["arrays"]["0"].numpy()[0])
    metrics = MetricRecord({"num-examples": 1, "eval_acc": accuracy, "f1": 0.125})
    return Message(RecordDict({"metrics": metrics}), reply_to=message)


def evaluate_centrally(server_round, arrays):
    return MetricRecord({"top5_accuracy": 1.0, "accuracy": 0.5 + server_round / 8})


def run_app(logger, evaluate_fn=None):
    strategy = GossipStrategy(logger=logger)
    initial = ArrayRecord([np.zeros(8, np.float32)])
    result = strategy.start(LocalGrid(app, 2), initial, num_rounds=3, evaluate_fn=evaluate_fn)
    assert result.arrays["0"].numpy()[0] == 0.75
    return strategy.traffic


@pytest.fixture(autouse=True)
def uri(tmp_path, monkeypatch):
    monkeypatch.setenv("SYMPHONY_HOME", str(tmp_path))
    monkeypatch.setenv(RETRIES, "0")
    monkeypatch.setenv(TIMEOUT, "5")
    monkeypatch.delenv("MLFLOW_TRACKING_URI", raising=False)
    monkeypatch.delenv("MLFLOW_EXPERIMENT_NAME", raising=False)
    return empty_store(tmp_path)


def test_compare_groups_seeds_and_shows_accuracy_and_bytes(uri, tmp_path, capsys):
    for seed, lr in [(0, 0.1), (1, 0.1), (0, 0.2)]:
        traffic = run_app(MlflowLogger("demo", parameters={"seed": seed, "lr": lr}))
    rows, page = tmp_path / "rows.json", tmp_path / "page.html"

    assert main(["compare", "--from-mlflow", "--json", str(rows), "--out", str(page)]) == 0

    table = " ".join(capsys.readouterr().out.split())
    assert "demo app.lr=0.1 2 - 0.750" in table and "demo app.lr=0.2 1 - 0.750" in table
    row = json.loads(rows.read_text())["runs"][-1]
    assert row["bytes_sent_per_agent"] == traffic.sent / 2 > 0
    assert row["bytes_received_per_agent"] == traffic.received / 2 > 0
    assert metric_series(uri, row["id"], "accuracy/mean") == {1: 0.25, 2: 0.5, 3: 0.75}
    assert page.read_text().count("<svg") == 2


@pytest.mark.parametrize(
    ("key", "before", "after"),
    [(None, 0.5, 0.875), ("f1", None, 0.125), ("train/accuracy", None, 1.0), ("typo", None, None)],
)
def test_accuracy_is_inferred_or_named(uri, caplog, key, before, after):
    run_app(MlflowLogger("demo", accuracy_key=key), evaluate_centrally)
    (row,) = stored_rows(uri, "symphony-fl")
    assert (row["accuracy_before"], row["accuracy_after"]) == (before, after)
    assert ("set accuracy_key" in caplog.text) == (after is None)


def test_arguments_override_the_environment(uri, tmp_path_factory, monkeypatch):
    other = empty_store(tmp_path_factory.mktemp("other"))
    monkeypatch.setenv("MLFLOW_TRACKING_URI", other)
    monkeypatch.setenv("MLFLOW_EXPERIMENT_NAME", "team")
    run_app(MlflowLogger("first"))
    run_app(MlflowLogger("second", tracking_uri=uri, experiment="mine"))
    assert [run.name for run in find_runs(other, "team")] == ["first"]
    assert [run.name for run in find_runs(uri, "mine")] == ["second"]


def test_training_survives_an_outage_and_replay_delivers_the_run(uri, caplog):
    with socket.socket() as reserved:  # bound but not listening
        reserved.bind(("127.0.0.1", 0))
        logger = MlflowLogger("demo", tracking_uri=f"http://127.0.0.1:{reserved.getsockname()[1]}")
        run_app(logger)
    assert f"symphony replay {logger.folder}" in caplog.text
    assert main(["replay", str(logger.folder), "--uri", uri]) == 0
    assert stored_rows(uri, "symphony-fl")[0]["accuracy_after"] == 0.75


def test_training_survives_a_broken_mlflow_installation(monkeypatch, caplog):
    monkeypatch.setitem(sys.modules, "symphony_fl.tracking.mlflow_store", None)
    run_app(MlflowLogger("demo"))
    assert caplog.text.count("tracking failed") == 1 and "symphony replay" in caplog.text


def test_a_failed_run_is_marked_and_the_logger_is_reusable(uri):
    logger = MlflowLogger("demo")
    with pytest.raises(ZeroDivisionError):
        run_app(logger, lambda server_round, arrays: MetricRecord({"acc": 1 / (2 - server_round)}))
    run_app(logger)
    failed, finished = find_runs(uri, "symphony-fl")
    assert (failed.status, finished.status) == ("FAILED", "FINISHED")
    assert finished.tags["accuracy_key"] == "evaluate/eval_acc"


def test_a_live_run_is_not_closed_as_killed(uri):
    logger = MlflowLogger("demo")
    run_app(logger, lambda server_round, arrays: close_killed(uri))
    assert "KILLED" not in (logger.folder / "tracking.jsonl").read_text()


def test_unusual_metrics_do_not_displace_the_others(uri, caplog):
    logger = MlflowLogger("demo", parameters={"lr (peak)": "x" * 10_000})
    logger.start({})
    metrics = {"recall": [0.25] * 5000, "acc@1": 0.5, "loss": math.nan, "../a//": 1, "x" * 300: math.inf}
    logger.log_round(1, "evaluate", MetricRecord(metrics), Traffic())
    logger.finish(failed=False)
    (run,) = find_runs(uri, "symphony-fl")
    assert run.metrics["evaluate/acc_1"] == run.metrics["result/accuracy_after"] == 0.5
    assert run.metrics["evaluate/recall/1"] == 0.25 and "only the first 1000" in caplog.text


def test_invalid_arguments_are_named():
    with pytest.raises(GossipError, match="run_name"):
        MlflowLogger("")
    with pytest.raises(GossipError, match="seed"):
        MlflowLogger("demo", parameters={"seed": "random"})


def test_creating_a_logger_imports_neither_mlflow_nor_torch():
    code = "import sys, symphony_fl.flower as f; f.MlflowLogger('demo'); print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert not {"mlflow", "torch", "symphony_fl.config.options"} & set(modules)


def test_compare_shows_fedavg_beside_gossip(capsys):
    strategy = MlflowLogger("plain").watch(FedAvg())
    initial = ArrayRecord([np.zeros(8, np.float32)])
    for _ in range(2):
        result = strategy.start(LocalGrid(app, 2), initial, evaluate_fn=evaluate_centrally)
    assert result.arrays["0"].numpy()[0] == 0.75
    run_app(MlflowLogger("gossip"), evaluate_centrally)
    plain, gossip = stored_rows(default_tracking_uri(), "symphony-fl")
    assert (plain["strategy"], plain["accuracy_after"]) == ("fedavg", gossip["accuracy_after"])
    size = initial.count_bytes()
    assert (plain["bytes_sent_per_agent"], plain["bytes_received_per_agent"]) == (3 * size, 5 * size)
    assert main(["compare", "--from-mlflow"]) == 0
    assert "vs. plain" in capsys.readouterr().out
    with pytest.raises(GossipError, match="logger="):
        MlflowLogger("twice").watch(GossipStrategy())
