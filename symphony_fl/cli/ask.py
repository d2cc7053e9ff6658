"""`symphony ask`: a request in plain words, answered by the agents of a run."""

from __future__ import annotations

import asyncio
import sys
import time
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import typer

from symphony_fl.cli.arguments import ResultFile, write_result
from symphony_fl.cli.gateway import Device, QuoteDocuments, Reader, RunFolder, select_folder
from symphony_fl.cli.planner import Planner

if TYPE_CHECKING:
    from symphony_fl.requests.clarification import ClarifyingQuestion
    from symphony_fl.requests.orchestrator import Orchestrator, Response
    from symphony_fl.requests.request import Request
    from symphony_fl.requests.task_graph import TaskGraph


def ask(
    text: Annotated[
        str, typer.Argument(metavar="TEXT", help='The request, such as "sort dbca, then reverse it".')
    ],
    run: RunFolder = None,
    device: Device = None,
    said: Annotated[
        list[str] | None,
        typer.Option(
            "--say", metavar="TEXT", help="Reply to a clarifying question. Repeat for each question."
        ),
    ] = None,
    document: Annotated[
        Path | None,
        typer.Option("--document", metavar="FILE", help="Text document that the request refers to."),
    ] = None,
    answers: Annotated[
        int, typer.Option("--answers", help="Number of agents that answer each step and vote.")
    ] = 1,
    seconds: Annotated[float, typer.Option("--seconds", help="Request deadline, in seconds.")] = 30.0,
    learn: Annotated[
        bool,
        typer.Option(
            "--learn",
            help="With --device, store verifiable answers as training feedback.",
        ),
    ] = False,
    reader: Reader = "auto",
    json_file: ResultFile = None,
    skill: Annotated[
        str, typer.Option("--skill", metavar="NAME", help="Skill that answers (default: route the request).")
    ] = "",
    agent: Annotated[
        str, typer.Option("--agent", metavar="N", help="Number or did:key of the only agent that may answer.")
    ] = "",
    planner: Planner = "",
    quote_documents: QuoteDocuments = False,
) -> int:
    """Send a request to a run's agents or to devices. Exit with status 1 if none answers."""
    if learn and device is None:
        raise typer.BadParameter(
            "requires --device, because the feedback is stored on that device", param_hint="--learn"
        )
    folder = select_folder(run, device, quote_documents=quote_documents)
    about = "" if document is None else document.expanduser().read_text(encoding="utf-8")
    from symphony_fl.requests.request import Request

    request = Request(text, about, answers=answers, seconds=seconds, skill=skill, agent=agent)
    from symphony_fl.serving.assistant import build_orchestrator  # loads torch
    from symphony_fl.serving.device_network import DeviceNetwork
    from symphony_fl.serving.finished_run import FinishedRun
    from symphony_fl.serving.local_network import LocalNetwork

    network = (
        LocalNetwork(FinishedRun(folder), quote_documents=quote_documents, query_databases=True)
        if device is None
        else DeviceNetwork(folder)
    )
    if agent:
        request = replace(request, agent=network.run.find_agent(agent).did)
    assistant = build_orchestrator(network, reader, planner)
    graph = _clarify(assistant, request, list(said or ()))
    start = time.perf_counter()
    response = asyncio.run(assistant.answer(request, graph))
    elapsed = time.perf_counter() - start
    _show(response)
    if learn:
        _store_feedback(response, folder)
    write_result(json_file, _summarize_response(response, elapsed))
    return 0 if response.answered else 1


def _store_feedback(response: Response, device: Path) -> None:
    """Add a reward for each verifiable answer, and a correction of wrong ones, to the device's feedback store."""
    from contextlib import closing

    from symphony_fl.identity.key_file import KEY_FILE, open_key_file
    from symphony_fl.learning.feedback.store import FILE, FeedbackStore
    from symphony_fl.serving.lessons import lessons

    records = lessons(response, open_key_file(device / KEY_FILE).did, int(time.time()))
    with closing(FeedbackStore(device / FILE)) as store:
        store.add(records)


def _clarify(assistant: Orchestrator, request: Request, replies: list[str]) -> TaskGraph:
    """Return the request's task graph, after answering clarifying questions from `replies` and then from the terminal.

    Typed answers are appended to `replies`. Without a terminal, an open question is raised as a RequestError.
    """
    from symphony_fl.requests.clarification import ClarifyingQuestion
    from symphony_fl.requests.request import RequestError

    while isinstance(parsed := assistant.understand(request, replies), ClarifyingQuestion):
        if not sys.stdin.isatty():
            raise RequestError(f"{_format_question(parsed)} (reply with --say)")
        replies.append(typer.prompt(_format_question(parsed)))
    return parsed


def _format_question(question: ClarifyingQuestion) -> str:
    """Return the question's text, followed by its choices joined with "; or "."""
    return " ".join([question.text, "; or ".join(question.choices)]).strip()


def _show(response: Response) -> None:
    """Print each solved step with its answer, agent and verdict, and then the final answer."""
    from symphony_fl.requests.execution import Solved

    for step_number, outcome in enumerate(response.outcomes, 1):
        if isinstance(outcome, Solved):
            right = response.rewards.get(outcome.elected.award)
            verdict = "" if right is None else ", correct" if right == 1 else ", wrong"
            first, _, rest = outcome.elected.text.partition("\n")
            shown = f"{first} ..." if rest and outcome.elected.text == response.text else outcome.elected.text
            print(
                f"  {step_number}. {outcome.step.skill} {outcome.question!r} -> {shown!r}  "
                f"({outcome.elected.agent[-8:]}{verdict})"
            )
            if outcome.elected.replaced:
                print("     replaced by the most probable label, because the model wrote no label")
            if outcome.elected.source:
                print(f"     source: {outcome.elected.source!r}")
    print(response.text)


def _summarize_response(response: Response, seconds: float) -> dict[str, object]:
    """Return the --json result: the final `text`, `answered`, the elapsed `seconds`, and one dict per solved step."""
    from symphony_fl.requests.execution import Solved

    steps = [
        {
            "skill": outcome.step.skill,
            "question": outcome.question,
            "answer": outcome.elected.text,
            "agent": outcome.elected.agent,
            "adapter": outcome.elected.adapter.hex(),
            "source": outcome.elected.source,
            "replaced": outcome.elected.replaced,
            "share_of_votes": outcome.share,
            "reward": response.rewards.get(outcome.elected.award),
        }
        for outcome in response.outcomes
        if isinstance(outcome, Solved)
    ]
    return {"text": response.text, "answered": response.answered, "seconds": seconds, "steps": steps}
