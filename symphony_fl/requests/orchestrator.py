"""The life cycle of a request (figure 4): parse, clarify if necessary, solve, verify.

    understood = orchestrator.understand(request)             a task graph, or a question to the requester
    understood = orchestrator.understand(request, ["reverse"])   with the requester's reply
    response = await orchestrator.answer(request, graph)

The calls are stateless, so a stored request and its replies suffice to resume after a restart.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from dataclasses import dataclass, replace

from symphony_fl.learning.skills import get_skill
from symphony_fl.requests.clarification import ClarifyingQuestion, clarified, question_about
from symphony_fl.requests.execution import Executor, Follow, Network, Solved, StepFailed
from symphony_fl.requests.interpretation import Clause, Interpreter, graph_of
from symphony_fl.requests.request import MAX_TEXT, Request, RequestError
from symphony_fl.requests.routing import SkillRouter
from symphony_fl.requests.task_graph import Step, TaskGraph
from symphony_fl.requests.tool_skills import preview_task
from symphony_fl.storage.text import half_pair

MAX_QUESTIONS = 8  # clarifying questions per request
PLAN_SHARE = 2 / 3  # of the deadline; the rest is reserved for answering the whole request


@dataclass(frozen=True)
class Response:
    """The result of a request.

    Attributes
    ----------
    graph, outcomes : its subtasks and the outcome of each.
    rewards : the reward of every verifiable answer, by award: 1.0 if correct, 0.0 if wrong.
    """

    graph: TaskGraph
    outcomes: tuple[Solved | StepFailed, ...]
    rewards: dict[bytes, float]

    @property
    def text(self) -> str:
        """The answers of the final steps, one per line, with an explanation for each failed or unsupported part."""
        outcomes = (self.outcomes[index] for index in self.graph.results)
        lines = [
            outcome.elected.text if isinstance(outcome, Solved) else str(outcome) for outcome in outcomes
        ]
        lines += [f"Not done: {part[:200]!r}. No agent has a matching skill." for part in self.graph.undone]
        return "\n".join(lines)

    @property
    def answered(self) -> bool:
        """Whether all steps that answer the request were solved."""
        return all(isinstance(self.outcomes[index], Solved) for index in self.graph.results)


class Orchestrator:
    """Parses requests and has the network answer them.

    Parameters
    ----------
    interpreter : parses requests.
    network : solves their steps and receives the rewards of the answers.
    """

    def __init__(self, interpreter: Interpreter, network: Network) -> None:
        self.interpreter = interpreter
        self.network = network

    @property
    def skills(self) -> tuple[str, ...]:
        """Names that `Request.skill` accepts; none unless the interpreter comes from `interpreter_of`."""
        return self.interpreter.skills if isinstance(self.interpreter, SkillRouter) else ()

    def understand(self, request: Request, said: Sequence[str] = ()) -> TaskGraph | ClarifyingQuestion:
        """Return a request's task graph, or the next clarifying question.

        Parameters
        ----------
        said : the requester's replies to the questions so far, in order.

        Raises
        ------
        RequestError
            No agent has a matching skill, `request.skill` is unknown, a reply is not one of the choices, or
            there are more replies than questions.
        """
        return understand(self.interpreter, request, said)

    def asked_back(self, request: Request, said: Sequence[str]) -> list[ClarifyingQuestion]:
        """Reconstruct the clarifying questions that these replies answered. Raise RequestError like `understand`."""
        asked, clauses = _replay_dialogue(self.interpreter, request, said)
        if len(asked) < len(said):
            question = _plan_request(self.interpreter, request, graph_of(clauses), said, len(asked), ask=True)
            if not isinstance(question, ClarifyingQuestion):
                raise _reject_answer(said[-1])
            asked.append(question)
        return asked

    async def answer(self, request: Request, graph: TaskGraph, follow: Follow | None = None) -> Response:
        """Solve the subtasks, verify the answers where possible, and report their rewards to the router.

        `follow` receives each step's index and progress events. Failed steps are part of the response, not raised.
        """
        outcomes = await self._run_graph(request, graph, follow)
        rewards = {
            award: value
            for outcome in outcomes
            if isinstance(outcome, Solved)
            for award, value in _verify_answers(outcome)
        }
        for outcome in outcomes:
            for answer in outcome.answers if isinstance(outcome, Solved) else ():
                if answer.award in rewards:
                    self.network.reward(answer, rewards[answer.award])
        return Response(graph, tuple(outcomes), rewards)

    async def _run_graph(
        self, request: Request, graph: TaskGraph, follow: Follow | None
    ) -> list[Solved | StepFailed]:
        """Run a graph's steps and return their outcomes.

        A graph with a fallback step gets `PLAN_SHARE` of the time. If its last step fails, the fallback runs in the
        remaining time and replaces that outcome.
        """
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


def _verify_answers(solved: Solved) -> list[tuple[bytes, float]]:
    """Return (award digest, reward) for each answer to a step; empty if its skill cannot compute the solution."""
    skill = get_skill(solved.step.skill)
    task = preview_task(skill, solved.question)
    if task is None or not task.answer:
        return []
    return [(answer.award, skill.verify(task, answer.text)) for answer in solved.answers]


def understand(
    interpreter: Interpreter, request: Request, said: Sequence[str] = ()
) -> TaskGraph | ClarifyingQuestion:
    """Return a request's task graph or the next clarifying question; see `Orchestrator.understand`."""
    asked, clauses = _replay_dialogue(interpreter, request, said)
    return question_about(clauses) or _plan_request(interpreter, request, graph_of(clauses), said, len(asked))


def _replay_dialogue(
    interpreter: Interpreter, request: Request, answers: Sequence[str]
) -> tuple[list[ClarifyingQuestion], list[Clause]]:
    """Parse a request, apply the requester's clarifying `answers` in order, and return (questions answered, clauses).

    Answers beyond the interpreter's questions are left for the planner. Raises RequestError for too many or invalid
    answers, or if no skill matches.
    """
    if len(answers) > MAX_QUESTIONS:
        raise RequestError(f"{len(answers)} answers to clarifying questions: must be at most {MAX_QUESTIONS}")
    if any(map(half_pair, answers)):
        raise RequestError("answer: contains an unpaired surrogate, which cannot be encoded as UTF-8")
    router = interpreter if isinstance(interpreter, SkillRouter) else None
    asked = []
    if request.skill:
        if router is None:
            raise RequestError(f"skill = {request.skill[:64]!r}: needs an interpreter from interpreter_of")
        clauses = router.read_as(request.skill, request.text)
    elif router is not None and answers and (choice := router.apply_choice(request.text, answers[0])):
        asked = [choice[0]]
        clauses = choice[1]
    else:
        clauses = interpreter.clauses(request.text)
    while len(asked) < len(answers) and (question := question_about(clauses)) is not None:
        clauses = clarified(clauses, question, answers[len(asked)], interpreter)
        asked.append(question)
    return asked, clauses


def _plan_request(
    interpreter: Interpreter,
    request: Request,
    graph: TaskGraph,
    answers: Sequence[str],
    used: int,
    *,
    ask: bool = False,
) -> TaskGraph | ClarifyingQuestion:
    """Return the planner's clarifying question or its decomposition of a request; `graph` if no planner applies.

    An answer after the first `used` is the reply to the planner, and is appended to the request. With `ask`, only
    return the planner's question, or else `graph`. Raises RequestError for surplus or overlong answers.

    The planner asks at most once. Its question is not needed to apply the answer, because a model may not repeat it
    after a restart.
    """
    router = interpreter if isinstance(interpreter, SkillRouter) and not request.skill else None
    planner = None if router is None else router.get_planner(graph)
    replies = answers[used:]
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
    """Return, without raising it, the error for a reply that has no clarifying question."""
    return RequestError(f"answer = {answer[:60]!r}: there is no clarifying question to answer")
