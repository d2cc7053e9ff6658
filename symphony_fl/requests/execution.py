"""Execution of a request's task graph, with independent steps running concurrently.

Every step asks the network for answers and elects one. The network finds agents, replaces unresponsive ones
and enforces the deadline (`society/beacons/`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Protocol

from symphony_fl.refusals import Refusal
from symphony_fl.requests.aggregation import Answer, elected
from symphony_fl.requests.payload import Question, computes_answer, read_reply
from symphony_fl.requests.request import Chat, Request
from symphony_fl.requests.task_graph import Step, TaskGraph
from symphony_fl.society.actions import Awarded, Progress, Watch

TOO_LONG = "the prompt exceeds the model's context; shorten the request or its history"
BAD_TOOLS = "the model cannot use these tools and messages"


class Network(Protocol):
    """The agents that answer questions."""

    async def ask(
        self, question: Question, seconds: float, answers: int, watch: Watch | None = None, agent: str = ""
    ) -> Sequence[Answer]:
        """Return up to ``answers`` answers from different agents within ``seconds``; possibly none.

        ``watch`` receives awards and progress, on any thread. ``agent`` is the only did:key that may answer, if set.
        Raises StepFailed if the question is too long.
        """
        ...

    def reward(self, answer: Answer, value: float) -> None:
        """Report an answer's reward (0 to 1), at most once, to train the router."""
        ...


class StepFailed(Exception):
    """No agent bid on a step or answered it in time, or a step that it depends on failed."""


@dataclass(frozen=True)
class Solved:
    """A step that was answered.

    Attributes
    ----------
    question : the question as asked, with the answers of earlier steps filled in.
    answers : all answers received.
    elected, share : the winning answer and its share of the votes.
    """

    step: Step
    question: str
    answers: tuple[Answer, ...]
    elected: Answer
    share: float


@dataclass(frozen=True)
class Draft:
    """The text that an agent has generated so far, for each completion. Unlike an answer, it is not signed."""

    texts: tuple[str, ...]


Event = Question | Awarded | Draft | Solved
"""A step's events, in order: its question, an award, partial text, and its answer."""
Follow = Callable[[int, Event], None]
"""A callback that receives each step's index and events, on any thread."""


class Executor:
    """Runs task graphs on a network."""

    def __init__(self, network: Network, follow: Follow | None = None) -> None:
        self.network = network
        self._follow = follow or _ignore_event

    async def run(self, graph: TaskGraph, request: Request) -> list[Solved | StepFailed]:
        """Run all steps within `request.seconds`, each once its dependencies are solved, and return outcomes in order.

        A failed step and its dependents are returned as `StepFailed`; any other exception is raised.
        """
        deadline = asyncio.get_running_loop().time() + request.seconds
        tasks: list[asyncio.Task[Solved]] = []
        for index, step in enumerate(graph.steps):
            step_request = replace(request, chat=_select_chat(request, graph, index))
            tasks.append(
                asyncio.create_task(self._solve_step(index, step, list(tasks), step_request, deadline))
            )
        outcomes = await asyncio.gather(*tasks, return_exceptions=True)
        for outcome in outcomes:
            if isinstance(outcome, BaseException) and not isinstance(outcome, StepFailed):
                raise outcome
        return [outcome for outcome in outcomes if isinstance(outcome, Solved | StepFailed)]

    async def _solve_step(
        self,
        index: int,
        step: Step,
        earlier: Sequence[asyncio.Task[Solved]],
        request: Request,
        deadline: float,
    ) -> Solved:
        """Await a step's dependencies, ask the network its filled-in question, and vote among the answers.

        Its events go to the `follow` callback. `deadline` is in the event loop's time. Raises StepFailed if a
        dependency failed or no answer arrived.
        """
        answers = {needed: (await earlier[needed]).elected.text for needed in sorted(step.needs)}
        question = step.filled(answers)
        remaining = deadline - asyncio.get_running_loop().time()
        asked = Question(step.skill, question, request.constraints, request.document, request.chat)
        self._follow(index, asked)
        awards: list[Awarded] = []

        def watch(event: Awarded | Progress) -> None:
            """Pass awards, and partial answers as drafts, to `follow`. Record the awards, and skip malformed drafts."""
            if isinstance(event, Awarded):
                awards.append(event)
                self._follow(index, event)
                return
            with suppress(Refusal):  # a draft is optional
                self._follow(
                    index,
                    Draft(tuple(completion.text for completion in read_reply(event.payload).completions)),
                )

        where = f"step {index + 1}, {step.skill} of {question[:80]!r}"
        agent_argument = {"agent": request.agent} if request.agent else {}  # networks written for 0.2 lack it
        try:
            received = (
                await self.network.ask(asked, remaining, request.answers, watch, **agent_argument)
                if remaining > 0
                else ()
            )
        except StepFailed as error:
            raise StepFailed(f"{where}: {error}") from None
        if not received:
            why = "no agent answered in time" if awards or remaining <= 0 else "no agent offered to answer"
            raise StepFailed(f"{where}: {why}")
        best, share = elected(received)
        solved = Solved(step, question, tuple(received), best, share)
        self._follow(index, solved)
        return solved


def _select_chat(request: Request, graph: TaskGraph, index: int) -> Chat | None:
    """Return step `index`'s chat options, or None if the request has none.

    Decoding options apply only to steps whose answers the user gets, and streaming only if there is one such answer.
    Skills that compute their answer from the question get no history.
    """
    chat = request.chat
    if chat is None:
        return None
    history = () if computes_answer(graph.steps[index].skill) else chat.history
    if index not in graph.results:
        return Chat(history)
    is_sole = len(graph.results) == request.answers == 1
    return replace(chat, history=history, stream=chat.stream and is_sole)


def _ignore_event(index: int, event: Event) -> None:
    """Discard an event; the default `Follow`."""
