"""The life of one request (figure 4): understood, clarified where it must be, solved, judged.

    understood = orchestrator.understand(request)             a task graph, or a question to the requester
    understood = orchestrator.understand(request, ["reverse"])   with what the requester said to it
    response = await orchestrator.answer(request, graph)

Nothing is kept between these calls: who holds the request and what was said can go on with it after a restart.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass, replace

from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.skills.requested import requested_task
from symphony_fl.requests.clarification import ClarifyingQuestion, clarified, question_about
from symphony_fl.requests.execution import Executor, Follow, Network, Solved, StepFailed
from symphony_fl.requests.interpretation import Clause, Interpreter, graph_of
from symphony_fl.requests.request import MAX_TEXT, Request, RequestError
from symphony_fl.requests.routing import SkillRouter
from symphony_fl.requests.task_graph import Step, TaskGraph
from symphony_fl.storage.text import half_pair

MAX_QUESTIONS = 8  # to the requester about one request
PLAN_SHARE = 2 / 3  # of the deadline; the rest is reserved for answering the whole request


@dataclass(frozen=True)
class Response:
    """What came of a request.

    Attributes
    ----------
    graph : its subtasks; outcomes: what became of each.
    rewards : of every answer that could be verified, by award: 1.0 right, 0.0 wrong.
    """

    graph: TaskGraph
    outcomes: tuple[Solved | StepFailed, ...]
    rewards: dict[bytes, float]

    @property
    def text(self) -> str:
        """The answers of the last steps, a line each; what was not answered, or not done at all, says why."""
        outcomes = (self.outcomes[number] for number in self.graph.results)
        lines = [one.elected.text if isinstance(one, Solved) else str(one) for one in outcomes]
        lines += [f"Not done: {said[:200]!r}. No agent has a matching skill." for said in self.graph.undone]
        return "\n".join(lines)

    @property
    def answered(self) -> bool:
        """Whether all steps that answer the request were solved."""
        return all(isinstance(self.outcomes[index], Solved) for index in self.graph.results)


class Orchestrator:
    """Brings requests to the network.

    Parameters
    ----------
    interpreter : understands requests.
    network : solves their steps, and learns what answers were worth.
    """

    def __init__(self, interpreter: Interpreter, network: Network) -> None:
        self.interpreter = interpreter
        self.network = network

    @property
    def skills(self) -> tuple[str, ...]:
        """Names that `Request.skill` accepts; none unless the interpreter comes from `interpreter_of`."""
        return self.interpreter.skills if isinstance(self.interpreter, SkillRouter) else ()

    def understand(self, request: Request, said: Sequence[str] = ()) -> TaskGraph | ClarifyingQuestion:
        """The subtasks of a request, or what has to be asked first.

        Parameters
        ----------
        said : the requester's answers to the questions so far, in their order.

        Raises
        ------
        RequestError
            No agent has a matching skill, `request.skill` is unknown, an answer is none of the choices, or there are
            more answers than questions.
        """
        return understand(self.interpreter, request, said)

    def asked_back(self, request: Request, said: Sequence[str]) -> list[ClarifyingQuestion]:
        """The questions that the requester gave these answers to. Raises RequestError as `understand` does."""
        asked, clauses = _replay_dialogue(self.interpreter, request, said)
        if len(asked) < len(said):
            question = _plan_request(self.interpreter, request, graph_of(clauses), said, len(asked), ask=True)
            if not isinstance(question, ClarifyingQuestion):
                raise _reject_answer(said[-1])
            asked.append(question)
        return asked

    async def answer(self, request: Request, graph: TaskGraph, follow: Follow | None = None) -> Response:
        """Have the subtasks solved. What can be verified is, and the router learns from it."""
        outcomes = await self._run_graph(request, graph, follow)
        rewards = {
            award: value for one in outcomes if isinstance(one, Solved) for award, value in _verified(one)
        }
        for one in outcomes:
            for answer in one.answers if isinstance(one, Solved) else ():
                if answer.award in rewards:
                    self.network.reward(answer, rewards[answer.award])
        return Response(graph, tuple(outcomes), rewards)

    async def _run_graph(
        self, request: Request, graph: TaskGraph, follow: Follow | None
    ) -> list[Solved | StepFailed]:
        executor = Executor(self.network, follow)
        if graph.fallback is None:
            return await executor.run(graph, request)
        deadline = time.monotonic() + request.seconds
        outcomes = await executor.run(graph, replace(request, seconds=PLAN_SHARE * request.seconds))
        if isinstance(outcomes[-1], StepFailed) and (remaining := deadline - time.monotonic()) > 0:
            last = len(outcomes) - 1
            executor = Executor(
                self.network, None if follow is None else lambda _, event: follow(last, event)
            )
            outcomes[last:] = await executor.run(
                TaskGraph((graph.fallback,)), replace(request, seconds=remaining)
            )
        return outcomes


def _verified(solved: Solved) -> list[tuple[bytes, float]]:
    """(award, reward) of every answer to a step whose skill computes the right one; else none."""
    skill = get_skill(solved.step.skill)
    task = requested_task(skill, solved.question)
    if task is None or not task.answer:
        return []
    return [(answer.award, skill.verify(task, answer.text)) for answer in solved.answers]


def understand(
    interpreter: Interpreter, request: Request, said: Sequence[str] = ()
) -> TaskGraph | ClarifyingQuestion:
    """See `Orchestrator.understand`."""
    asked, clauses = _replay_dialogue(interpreter, request, said)
    return question_about(clauses) or _plan_request(interpreter, request, graph_of(clauses), said, len(asked))


def _replay_dialogue(
    interpreter: Interpreter, request: Request, said: Sequence[str]
) -> tuple[list[ClarifyingQuestion], list[Clause]]:
    """Return the interpreter's questions that were answered, and the resulting clauses. Answers may be left over."""
    if len(said) > MAX_QUESTIONS:
        raise RequestError(f"{len(said)} answers to clarifying questions: must be at most {MAX_QUESTIONS}")
    if any(map(half_pair, said)):
        raise RequestError("answer: contains an unpaired surrogate, which cannot be encoded as UTF-8")
    router = interpreter if isinstance(interpreter, SkillRouter) else None
    asked = []
    if request.skill:
        if router is None:
            raise RequestError(f"skill = {request.skill[:64]!r}: needs an interpreter from interpreter_of")
        clauses = router.read_as(request.skill, request.text)
    elif router is not None and said and (choice := router.apply_choice(request.text, said[0])):
        asked, clauses = [choice[0]], choice[1]
    else:
        clauses = interpreter.clauses(request.text)
    while len(asked) < len(said) and (question := question_about(clauses)) is not None:
        clauses = clarified(clauses, question, said[len(asked)], interpreter)
        asked.append(question)
    return asked, clauses


def _plan_request(
    interpreter: Interpreter,
    request: Request,
    graph: TaskGraph,
    said: Sequence[str],
    used: int,
    *,
    ask: bool = False,
) -> TaskGraph | ClarifyingQuestion:
    """Apply the planner, if any, with the answers after the first `used`. `ask`: only repeat its question.

    The planner asks at most once. Its question is not needed to apply the answer, because a model may not repeat it
    after a restart.
    """
    router = interpreter if isinstance(interpreter, SkillRouter) and not request.skill else None
    planner = None if router is None else router.get_planner(graph)
    replies = said[used:]
    if len(replies) > (planner is not None):
        raise _reject_answer(replies[-1])
    if router is None or planner is None:
        return graph
    text = graph.steps[0].filled({})
    if ask:
        return planner.plan(text).to_question() or graph
    if replies and replies[0].strip():
        text = f"{text}\nClarification: {replies[0]}"
        if len(text) > MAX_TEXT:
            raise RequestError(
                f"answer: with it, the request has {len(text)} characters; the limit is {MAX_TEXT}"
            )
    plan = planner.plan(text)
    if not replies and not _has_context(request) and (question := plan.to_question()):
        return question
    return router.decompose(Step(graph.steps[0].skill, (text,)), plan.steps, reroute=not used)


def _has_context(request: Request) -> bool:
    """Return whether agents get a document or earlier turns, which the planner does not see and might ask for."""
    history = () if request.chat is None else request.chat.history
    return bool(request.document) or any(role != "system" for role, _ in history)


def _reject_answer(answer: str) -> RequestError:
    return RequestError(f"answer = {answer[:60]!r}: there is no clarifying question to answer")
