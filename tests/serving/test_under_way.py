"""Agents of an ongoing run are served as of their last evaluation."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
from answering_run import answering_run

from symphony_fl.requests.payload import Question
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.serving.local_network import LocalNetwork
from symphony_fl.serving.measured import before_and_now
from symphony_fl.society.requirements import Requirements
from symphony_fl.storage.folders import FolderError


def _evaluation(folder: Path, round: int, agent: int, score: float, end: str = "\n") -> None:
    skills = json.loads((folder / "recipe.json").read_text())["tasks"]["skills"]
    metrics = {f"accuracy/{skill}": score for skill in skills}
    event = {"kind": "evaluate", "round": round, "agent": agent, "metrics": metrics}
    with open(folder / "history.jsonl", "a") as file:
        file.write(json.dumps(event) + end)


def test_agents_bid_by_the_last_evaluation_of_all(tmp_path: Path) -> None:
    run = tmp_path / "run"
    dids = answering_run(run, [{"reverse": 1.0}, {"reverse": 1.0}])
    (run / "capabilities.json").unlink()
    with pytest.raises(FolderError, match="have not been evaluated yet"):
        FinishedRun(run, under_way=True)
    _evaluation(run, 0, 0, 0.9)
    _evaluation(run, 0, 1, 0.1)
    with pytest.raises(FolderError, match="has not finished"):
        FinishedRun(run)
    known = FinishedRun(run, under_way=True)
    network = LocalNetwork(known)
    assert known.progress == f"0 of {known.recipe.rounds} training rounds"
    assert _chosen(network) == dids[0]
    _evaluation(run, 3, 0, 0.1)
    _evaluation(run, 3, 1, 0.9, end="")  # the run is writing this line
    assert _chosen(network) == dids[0]
    with open(run / "history.jsonl", "a") as file:
        file.write("\n")
    assert _chosen(network) == dids[1] and known.rounds == 3
    assert before_and_now(run)["reverse"] == pytest.approx((0.5, 0.5))


def _chosen(network: LocalNetwork) -> str:
    (result,) = network.ask(Requirements(("reverse",)), Question("reverse", "abc").to_bytes(), 30.0)
    return result.provider
