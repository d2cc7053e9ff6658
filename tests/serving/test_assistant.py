"""Agents of a finished run answer requests."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest
from answering_run import answering_run

from symphony_fl.learning.policy_generation import PolicyGeneration
from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.skills.requested import requested_task
from symphony_fl.requests.execution import Solved
from symphony_fl.requests.request import Request, RequestError
from symphony_fl.requests.task_graph import TaskGraph
from symphony_fl.serving.assistant import build_orchestrator
from symphony_fl.serving.finished_run import FinishedRun
from symphony_fl.serving.local_network import LocalNetwork
from symphony_fl.serving.run_folder import latest_run
from symphony_fl.storage.folders import FolderError


@pytest.fixture(scope="module")
def run(tmp_path_factory: pytest.TempPathFactory) -> tuple[Path, list[str]]:
    folder = tmp_path_factory.mktemp("runs") / "one"
    return folder, answering_run(folder, [{"reverse": 0.9, "sort": 0.1}, {"sort": 0.9}, {"add": 0.5}])


def test_each_step_goes_to_the_specialist_whose_own_adapter_answers(run: tuple[Path, list[str]]) -> None:
    folder, dids = run
    assistant = build_orchestrator(LocalNetwork(FinishedRun(folder)), "phrases")
    request = Request("sort dbca, then reverse it")
    graph = assistant.understand(request)
    assert isinstance(graph, TaskGraph)
    response = asyncio.run(assistant.answer(request, graph))
    first, second = response.outcomes
    assert isinstance(first, Solved) and isinstance(second, Solved)
    assert [first.elected.agent, second.elected.agent] == [dids[1], dids[0]]
    assert second.question == first.elected.text
    known = FinishedRun(folder)
    task = requested_task(get_skill("reverse"), second.question)
    assert task is not None
    (alone,) = PolicyGeneration(known.policy(known.agents[0]))([task.prompt], max_new_tokens=16)
    assert second.elected.text == alone.text
    right = first.elected.text == "abcd"
    assert response.rewards[first.elected.award] == float(right)
    assert response.text == second.elected.text


def test_outcomes_persist_and_change_routing(run: tuple[Path, list[str]]) -> None:
    folder, dids = run
    request = Request("sort dbca", answers=2)
    assistant = build_orchestrator(LocalNetwork(FinishedRun(folder)), "phrases")
    response = asyncio.run(assistant.answer(request, _graph(assistant.understand(request))))
    (step,) = response.outcomes
    assert isinstance(step, Solved) and {answer.agent for answer in step.answers} == set(dids[:2])
    state = json.loads((folder / "requester" / "router.json").read_text())
    assert all(did in json.dumps(state) for did in dids[:2])


def test_requests_for_unavailable_skills_are_rejected(run: tuple[Path, list[str]]) -> None:
    with pytest.raises(RequestError, match="no agent in this network has a matching skill"):
        build_orchestrator(LocalNetwork(FinishedRun(run[0])), "phrases").understand(
            Request("book a table for two")
        )


def test_folders_that_cannot_answer_are_rejected(tmp_path: Path) -> None:
    with pytest.raises(FolderError, match="is not a run directory"):
        FinishedRun(tmp_path)
    (tmp_path / "recipe.json").write_text("{}")
    (tmp_path / "agents.json").write_text("{}")
    with pytest.raises(FolderError, match="has not finished"):
        FinishedRun(tmp_path)
    with pytest.raises(FolderError, match="no run has ended"):
        latest_run(tmp_path)


def _graph(found: object) -> TaskGraph:
    assert isinstance(found, TaskGraph)
    return found
