"""The agents' evaluation reports, through real Flower messages into a real history and MLflow."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from empty_store import empty_store
from flwr.app import Error, Message, MessageType, Metadata, RecordDict
from flwr.app.message.message import make_message
from mlflow import MlflowClient

from clients.protocol.messages import pack_report
from strategies.recorder import Recorder
from symphony_fl.build.tolerances import derive_mismatch_limit
from symphony_fl.config.recipe import load_recipe
from symphony_fl.launch.progress import no_steps, pass_on
from symphony_fl.metrics.capabilities import capability_vectors
from symphony_fl.metrics.history import History
from symphony_fl.reports.plots import run_figures
from symphony_fl.tracking.tracker import Tracker

GOOD = {"accuracy/mean": 0.6, "accuracy/sort": 1.0, "accuracy/add": 0.2}


@dataclass
class Books:
    """A recorder and where it writes."""

    recorder: Recorder
    history: History
    tracker: Tracker

    def logged(self, agent: int | None) -> dict[str, float]:
        """Last values of an agent's metrics, or of the network's."""
        self.tracker.settle()
        client = MlflowClient(tracking_uri=self.tracker.uri)
        parent = client.get_run(self.tracker.parent)
        if agent is None:
            return dict(parent.data.metrics)
        where = f"tags.mlflow.parentRunId = '{self.tracker.parent}' and tags.agent = '{agent}'"
        (child,) = client.search_runs([parent.info.experiment_id], where)
        return dict(child.data.metrics)


@pytest.fixture(scope="module")
def uri(tmp_path_factory: pytest.TempPathFactory) -> str:
    """One store for all tests."""
    return empty_store(tmp_path_factory.mktemp("mlflow"))


@pytest.fixture
def books(tmp_path: Path, uri: str) -> Iterator[Books]:
    history = History(tmp_path / "history.jsonl", write=True)
    tracker = Tracker(uri, load_recipe("smoke", []), "test", tmp_path)
    recorder = Recorder(history, tracker, agents=2, rounds=5, evaluate_every=5, skills=["sort", "add"])
    yield Books(recorder, history, tracker)
    history.close()


def _reply(metrics: dict[str, float], solved: object = "01") -> Message:
    """As it comes off the wire: only a running ServerApp may make one with `Message(...)`."""
    content = RecordDict(pack_report({}, {"metrics": metrics, "adapter": "aa", "solved": solved}))
    metadata = Metadata(1, "a", 7, 1, "b", "", 0.0, 60.0, MessageType.EVALUATE)
    return make_message(metadata, content)


def test_specialisation_is_logged_on_evaluation_rounds(books: Books) -> None:
    assert books.recorder.report("evaluate", 5, 0, _reply(GOOD))
    assert books.recorder.report(
        "evaluate", 5, 1, _reply({**GOOD, "accuracy/sort": 0.0, "accuracy/add": 0.6})
    )
    books.recorder.round_finished(5)
    network = books.logged(None)
    assert network["affinity/mean_abs"] == pytest.approx(0.35)
    assert 0 < network["diversity"] < 1 and 0 < network["specialisation"] < 1
    first, second = books.logged(0), books.logged(1)
    assert (first["affinity/sort"], first["affinity/add"]) == pytest.approx((0.5, -0.2))
    assert (second["affinity/sort"], second["affinity/add"]) == pytest.approx((-0.5, 0.2))
    assert second["specialisation"] == 1.0
    assert network["specialisation"] == pytest.approx((first["specialisation"] + 1.0) / 2)


def test_rounds_without_an_evaluation_have_no_such_figures(books: Books) -> None:
    assert books.recorder.report("train", 1, 0, _reply({"reward/local": 0.5}))
    books.recorder.round_finished(1)
    assert "diversity" not in books.logged(None) and "specialisation" not in books.logged(0)


@pytest.mark.parametrize("solved", [7, "012", "0 1", None])
def test_outcomes_that_are_none_are_refused(books: Books, solved: object) -> None:
    assert not books.recorder.report("evaluate", 5, 0, _reply(GOOD, solved))
    assert books.recorder.report("evaluate", 5, 1, _reply(GOOD))
    assert [event.solved for event in books.history.events("evaluate")] == ["01"]


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("accuracy/sort", None),
        ("accuracy/sort", 1.01),
        ("accuracy/add", -0.1),
        ("accuracy/mean", None),
        ("accuracy/mean", 1e9),
    ],
)
def test_an_evaluation_that_is_not_whole_is_refused_and_the_round_goes_on(
    books: Books, name: str, value: float | None
) -> None:
    metrics = {key: number for key, number in GOOD.items() if key != name}
    if value is not None:
        metrics[name] = value
    assert not books.recorder.report("evaluate", 5, 0, _reply(metrics))
    assert books.recorder.report("evaluate", 5, 1, _reply(GOOD))
    books.recorder.round_finished(5)
    assert [event.agent for event in books.history.events("evaluate")] == [1]
    assert books.logged(0)["refused/message"] == 1
    assert books.logged(None)["diversity"] == 0.0, "one agent is not diverse"


def test_direct_mail_is_booked_on_its_edge_by_the_receivers_word(tmp_path: Path, books: Books) -> None:
    recorder = Recorder(
        books.history, books.tracker, agents=2, rounds=5, evaluate_every=5, skills=["sort"], direct=True
    )
    assert recorder.report("train", 1, 0, _reply({"direct/1": 700.0, "fallback/unreachable": 1.0}))
    for name, value in (("2", 1.0), ("x", 1.0), ("9" * 5000, 1.0), ("1", -1.0), ("1", 1e18)):
        assert not recorder.report("train", 1, 1, _reply({f"direct/{name}": value}))
    recorder.round_finished(1)
    recorded = books.history.metrics("bytes", 1, 0)
    assert recorded["bytes/direct"] == recorded["bytes/received"] == recorded["bytes/edge/1-0"] == 700
    assert recorded["bytes/superlink"] == 0 < recorded["bytes/flower"]
    assert books.history.metrics("bytes", 1, 1)["bytes/sent"] == 700
    assert books.history.summary(2)["fallback"] == {"unreachable": 1}
    assert books.recorder.report("train", 2, 0, _reply({"direct/1": 700.0}))
    books.recorder.round_finished(2)
    assert "bytes/direct" not in books.history.metrics("bytes", 2, 0), "a run whose mail the server sees"


@pytest.mark.parametrize(
    ("name", "value"),
    [("accuracy/pass@1", 1), ("accuracy/mean", 2), ("held_out/add", 0), ("held_out/add", 1.5)],
)
def test_a_rejected_report_is_the_first_failure(books: Books, name: str, value: float) -> None:
    assert not books.recorder.report("evaluate", 0, 1, _reply(GOOD | {name: value}))
    assert name in books.recorder.first_failure


def test_each_agents_first_failure_reaches_the_terminal(books, caplog):
    failure, shown = make_message(_reply(GOOD).metadata, error=Error(2, "out of memory")), []
    for round, agent in ((1, 0), (2, 0), (2, 1)):
        books.recorder.report("train", round, agent, failure)
    for line in caplog.messages:
        pass_on(line, shown.append, no_steps)
    assert shown == [f"warning: agent {n} failed in round {n + 1}: out of memory" for n in (0, 1)]


@pytest.mark.parametrize(
    ("metrics", "wording"),
    [
        ({"reward/local": 0.0}, "check the metric"),
        ({"reward/local": 1.0}, "already correct"),
        ({"reward/local": 1.0, "reward_function/f": 1.0}, "check the metric"),
        ({"reward/local": 0.0, "supervised/loss": 2.0}, "only the supervised targets"),
    ],
)
def test_a_missing_learning_signal_is_reported_once(
    books: Books, caplog: pytest.LogCaptureFixture, metrics: dict[str, float], wording: str
) -> None:
    for round, shares in enumerate([(1.0, 0.5), (1.0, 1.0), (1.0, 1.0)], 1):
        for agent, share in enumerate(shares):
            books.recorder.report("train", round, agent, _reply(metrics | {"zero_advantage": share}))
        books.recorder.round_finished(round)
    (line,) = [line for line in caplog.messages if "learning signal" in line]
    assert "round 2" in line and wording in line


def test_raw_rewards_and_row_counts_reach_the_results(books: Books, caplog: pytest.LogCaptureFixture) -> None:
    for round, reward, outcomes in ((0, -3.0, "01"), (5, 7.0, "10")):
        for agent, rows in enumerate((100_000, 10)):
            metrics = GOOD | {"reward/held_out": reward, "reward/clipped": 1.0, "held_out/add": rows}
            assert books.recorder.report("evaluate", round, agent, _reply(metrics, outcomes * (rows // 2)))
        books.recorder.round_finished(round)
    summary = books.history.summary(2)
    assert (summary["reward_before"], summary["reward_after"]) == (-3, 7)
    assert summary["paired"]["0"] == {"gained": 50_000, "lost": 50_000, "p_value": 1.0}
    assert books.logged(None)["reward/held_out"] == 7
    assert caplog.text.count("reward_range") == 1
    vectors = capability_vectors(books.history, 5, ["sort", "add"], 30)
    assert [one.attempts for vector in vectors.values() for one in vector.values()] == [30, 100_000, 30, 10]
    low, high = run_figures(books.history, load_recipe("smoke"))["reward"]().axes[0].get_ylim()
    assert low < -3 and high > 7


@pytest.mark.parametrize(
    ("name", "dtype", "mismatch", "warnings"),
    [
        ("smoke", "float32", 1e-5, 0),
        ("smoke", "float32", 0.04, 1),
        ("smoke", "bfloat16", 0.04, 0),
        ("smoke", "bfloat16", 0.3, 1),
        ("sync_centralized", "float32", 0.3, 1),
        ("async1_centralized", "float32", 0.3, 0),
    ],
)
def test_an_unexpected_mismatch_is_reported_once(
    books: Books, caplog: pytest.LogCaptureFixture, name: str, dtype: str, mismatch: float, warnings: int
) -> None:
    limit = derive_mismatch_limit(load_recipe(name, [f"model.dtype={dtype}"]))
    recorder = Recorder(
        books.history, books.tracker, agents=2, rounds=5, evaluate_every=5, skills=[], mismatch_limit=limit
    )
    for round in (1, 2):
        assert recorder.report("train", round, 0, _reply({"mismatch": mismatch}))
    assert caplog.text.count("symphony: warning: agent 0") == warnings


@pytest.mark.parametrize(("drop", "warnings"), [(0.01, 0), (0.2, 1)])
def test_falling_accuracy_warns_once(books, caplog, drop, warnings):
    for round in range(3):
        assert books.recorder.report("evaluate", round, 0, _reply(dict.fromkeys(GOOD, 0.8 - round * drop)))
        books.recorder.round_finished(round)
    assert caplog.text.count("held-out accuracy fell from 0.800 to 0.600") == warnings
