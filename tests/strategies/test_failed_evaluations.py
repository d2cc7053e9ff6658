"""A run without a usable evaluation fails and names the cause."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from empty_store import empty_store
from flwr.app import Message, MessageType, RecordDict
from in_this_process import run_here
from loopback import Scripted

from clients.protocol.messages import ROUND, config_value, pack_report
from strategies.server_app import NoEvaluationError


def _run(folder: Path, agents: Scripted, first_round: int, failing: set[int], crash: bool = False) -> str:
    """Run two agents, of which `failing` give no valid evaluation from `first_round` on. Return the status."""

    def handle(agent: int, message: Message) -> Message:
        evaluates = message.metadata.message_type == MessageType.EVALUATE
        if not evaluates or agent not in failing or config_value(message.content, ROUND, int) < first_round:
            return agents(agent, message)
        if crash:
            raise RuntimeError("the reward crashed")
        return Message(RecordDict(pack_report({}, {"metrics": {"accuracy/mean": 2.0}})), reply_to=message)

    overrides = [
        "agents=2",
        "tasks.skills=[sort]",
        "tracking.plots=false",
        f"tracking.uri={empty_store(folder)}",
    ]
    return run_here("smoke", overrides, folder / "run", handle)["status"]


@pytest.mark.parametrize("first_round", [0, 1])
@pytest.mark.parametrize(("crash", "cause"), [(True, "the reward crashed"), (False, "accuracy/mean = 2.0")])
def test_the_run_fails(first_round: int, crash: bool, cause: str, tmp_path: Path) -> None:
    agents = Scripted(["sort"])
    with pytest.raises(NoEvaluationError, match=cause):
        _run(tmp_path, agents, first_round, {0, 1}, crash)
    assert json.loads((tmp_path / "run/result.json").read_text())["status"] == "failed"
    assert bool(agents.rounds) == bool(first_round), "a failure in round 0 stops the run before training"


def test_one_agent_cannot_fail_the_run(tmp_path: Path) -> None:
    assert _run(tmp_path, Scripted(["sort"]), 0, {1}) == "completed"


def test_a_failed_last_evaluation_is_reported(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    assert _run(tmp_path, Scripted(["sort"]), 2, {0, 1}) == "completed"
    assert "symphony: warning: the last evaluation failed; accuracy is that of round 1" in caplog.text
