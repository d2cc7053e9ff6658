"""`symphony routing` on agents with equal skills and different advertised capabilities."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from answering_run import answering_run

from symphony_fl.cli.main import main


def test_tasks_are_answered_once_by_each_agent_and_counted(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    run, file = tmp_path / "run", tmp_path / "routing.json"
    answering_run(run, [{"reverse": 0.9, "sort": 0.1}, {"reverse": 0.1, "sort": 0.9}, {"sort": 0.5}])
    assert main(["routing", "--run", str(run), "--tasks", "25", "--json", str(file)]) == 0
    found = json.loads(file.read_text())
    (alone,), (best,) = found["solved"]["one agent for all"], found["solved"]["the best agent of each skill"]
    for name in ("any agent", "fixed rule", "UCB", "LinUCB"):
        assert found["solved"][name] == pytest.approx([alone] * len(found["solved"][name])), "all are alike"
    assert 0 < alone == pytest.approx(best)
    assert set(found["calibration"]) == {"bids", "answers", "answers, fitted"}
    assert (run / "plots" / "routing.png").is_file()
    assert "LinUCB" in capsys.readouterr().out
