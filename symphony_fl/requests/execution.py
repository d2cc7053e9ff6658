"""Solves the steps of a request, those that do not wait for each other at the same time.

Every step asks the network for answers and elects one. Finding agents, replacing those that do not answer, and the
deadline are the network's part (`society/beacons/`).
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


class Network(Protocol):
    """Who solves tasks."""

    async def ask(
        self, question: Question, seconds: float, answers: int, watch: Watch | None = None, agent: str = ""
    ) -> Sequence[Answer]:
        """Up to ``answers`` answers to a question, each of another agent, within ``seconds``; perhaps none.

        ``watch`` receives awards and progress, on any thread. ``agent`` is the only did:key that may answer, if set.
        Raises StepFailed if the question is too long.
        """
        ...

    def reward(self, answer: Answer, value: float) -> None:
        """What an answer was worth, 0 to 1, once: so the network learns whom to ask."""
        ...


class StepFailed(Exception):
    """No agent offered to answer a step, none did in time, or it waits for one that was not answered."""


@dataclass(frozen=True)
class Solved:
    """A step that was answered.

    Attributes
    ----------
    question : as it was asked, with the answers of earlier steps in it.
    answers : all that came.
    elected : the one that counts; share: of the votes, that it had.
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
"""Is told what happens to each step, by its number; on any thread."""


class Executor:
    """Runs task graphs on a network."""

    def __init__(self, network: Network, follow: Follow | None = None) -> None:
        self.network = network
        self._follow = follow or _unseen

    async def run(self, graph: TaskGraph, request: Request) -> list[Solved | StepFailed]:
        """What became of every step, in their order."""
        until = asyncio.get_running_loop().time() + request.seconds
        begun: list[asyncio.Task[Solved]] = []
        for number, step in enumerate(graph.steps):
            own = replace(request, chat=_select_chat(request, graph, number))
            begun.append(asyncio.create_task(self._solve(number, step, list(begun), own, until)))
        ended = await asyncio.gather(*begun, return_exceptions=True)
        for outcome in ended:
            if isinstance(outcome, BaseException) and not isinstance(outcome, StepFailed):
                raise outcome
        return [outcome for outcome in ended if isinstance(outcome, Solved | StepFailed)]

    async def _solve(
        self, number: int, step: Step, earlier: Sequence[asyncio.Task[Solved]], request: Request, until: float
    ) -> Solved:
        answers = {needed: (await earlier[needed]).elected.text for needed in sorted(step.needs)}
        question = step.filled(answers)
        left = until - asyncio.get_running_loop().time()
        asked = Question(step.skill, question, request.constraints, request.document, request.chat)
        self._follow(number, asked)
        awards: list[Awarded] = []

        def watch(event: Awarded | Progress) -> None:
            if isinstance(event, Awarded):
                awards.append(event)
                self._follow(number, event)
                return
            with suppress(Refusal):  # a draft is optional
                self._follow(number, Draft(tuple(one.text for one in read_reply(event.payload).completions)))

        where = f"step {number + 1}, {step.skill} of {question[:80]!r}"
        named = {"agent": request.agent} if request.agent else {}  # networks written for 0.2 lack it
        try:
            found = await self.network.ask(asked, left, request.answers, watch, **named) if left > 0 else ()
        except StepFailed as error:
            raise StepFailed(f"{where}: {error}") from None
        if not found:
            why = "no agent answered in time" if awards or left <= 0 else "no agent offered to answer"
            raise StepFailed(f"{where}: {why}")
        best, share = elected(found)
        solved = Solved(step, question, tuple(found), best, share)
        self._follow(number, solved)
        return solved


def _select_chat(request: Request, graph: TaskGraph, number: int) -> Chat | None:
    """Return a step's chat options. Decoding options apply only to the steps whose answers the user gets."""
    chat = request.chat
    if chat is None:
        return None
    history = () if computes_answer(graph.steps[number].skill) else chat.history
    if number not in graph.results:
        return Chat(history)
    is_sole = len(graph.results) == request.answers == 1
    return replace(chat, history=history, stream=chat.stream and is_sole)


def _unseen(number: int, event: Event) -> None:
    """For who waits for the end."""
