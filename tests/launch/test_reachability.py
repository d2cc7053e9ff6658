"""Progress and status while the server or devices are unavailable."""

import os

import pytest

from symphony_fl.edge import status
from symphony_fl.launch.autonomous_state import AgentState, AutonomousState
from symphony_fl.launch.display import Lines
from symphony_fl.launch.progress import Step, Watch
from symphony_fl.launch.reachability import CONTACT_FILE, describe_network
from symphony_fl.launch.run_directory import lock_run


def test_unreachable_server_replaces_the_estimate(tmp_path):
    (tmp_path / CONTACT_FILE).touch()
    os.utime(tmp_path / CONTACT_FILE, (100, 100))
    watch = Watch(0)
    for round in (0, 1):
        watch.hear(Step("figures", round=round, rounds=10), 100 * round)
    with lock_run(tmp_path):
        watch.hear(describe_network(tmp_path, 10, 105), 105)
        assert watch.status(105).endswith("min left")
        watch.hear(describe_network(tmp_path, 10, 140), 140)
        assert watch.status(140).endswith("server unreachable; the SuperLink last answered 40 s ago")
        assert watch.left(140) is None
    assert status.describe_server(tmp_path, 105).startswith("not running; continue with: symphony resume")


def test_asynchronous_progress_advances_after_the_first_evaluation():
    watch = Watch(0)
    watch.hear(Step("evaluate", 2, 2, 0, 10), 0)
    for round, expected in [(0, 1), (2, 3), (1, 3), (10, 10)]:
        watch.hear(Step("figures", round=round, rounds=10), 1)
        assert watch.what() == f"round {expected}/10"


def test_run_and_status_list_autonomous_agents(tmp_path):
    agents = {0: AgentState(contact=95, phase="training", round=7, backlog=2), 1: AgentState()}
    AutonomousState(agents=agents).save(tmp_path)
    (tmp_path / "history.jsonl").touch()
    lines = []
    Lines(lines.append).step(describe_network(tmp_path, 0, 100))
    assert [line.strip() for line in lines] == [
        "agent 0: training, round 7, backlog 2, seen 5 s ago",
        "agent 1: starting, round 0, backlog 0, seen never",
    ]
    assert "7 5 s ago training 2 0" in " ".join(status.run_table(status.run_status(tmp_path), 100).split())


@pytest.mark.parametrize(
    ("log", "expected"),
    [
        ("Receiving: query message", "connected"),
        ("SuperNode ID: 5\nConnection attempt failed, retrying", "unreachable"),
        ("Connection attempt failed\nConnection successful after 3 seconds", "connected"),
        ("SuperNode ID: 5\nStarting Flower SuperNode", "not connected"),
    ],
)
def test_device_shows_its_connection(tmp_path, monkeypatch, log, expected):
    monkeypatch.setattr(status, "health", lambda folder: {})
    (tmp_path / "logs").mkdir()
    (tmp_path / "logs" / "node.log").write_text(log)
    assert status.device_status(tmp_path)["server"] == expected
