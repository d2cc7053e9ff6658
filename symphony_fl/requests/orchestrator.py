"""The life of one request (figure 4): understood, clarified where it must be, solved, judged.

    understood = orchestrator.understand(request)             a task graph, or a question to the requester
    understood = orchestrator.understand(request, ["reverse"])   with what the requester said to it
    response = await orchestrator.answer(request, graph)

Nothing is kept between these calls: who holds the request and what was said can go on with it after a restart.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.skills.requested import requested_task
from symphony_fl.requests.clarification import ClarifyingQuestion, clarified, question_about
from symphony_fl.requests.execution import Executor, Follow, Network, Solved, StepFailed
from symphony_fl.requests.interpretation import Clause, Interpreter, graph_of
from symphony_fl.requests.request import Request, RequestError
from symphony_fl.requests.task_graph import TaskGraph
from symphony_fl.storage.text import half_pair

MAX_QUESTIONS = 8  # to the requester about one request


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
        """Every step was."""
        return all(isinstance(one, Solved) for one in self.outcomes)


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

    def understand(self, request: Request, said: Sequence[str] = ()) -> TaskGraph | ClarifyingQuestion:
        """The subtasks of a request, or what has to be asked first.

        Parameters
        ----------
        said : the requester's answers to the questions so far, in their order.

        Raises
        ------
        RequestError
            No agent offers anything like it, an answer is none of the choices, or there are more answers than
            questions.
        """
        return understand(self.interpreter, request, said)

    def asked_back(self, request: Request, said: Sequence[str]) -> list[ClarifyingQuestion]:
        """The questions that the requester gave these answers to. Raises RequestError as `understand` does."""
        return _dialogue(self.interpreter, request, said)[0]

    async def answer(self, request: Request, graph: TaskGraph, follow: Follow | None = None) -> Response:
        """Have the subtasks solved. What can be verified is, and the router learns from it."""
        outcomes = await Executor(self.network, follow).run(graph, request)
        rewards = {
            award: value for one in outcomes if isinstance(one, Solved) for award, value in _verified(one)
        }
        for one in outcomes:
            for answer in one.answers if isinstance(one, Solved) else ():
                if answer.award in rewards:
                    self.network.reward(answer, rewards[answer.award])
        return Response(graph, tuple(outcomes), rewards)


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
    _, clauses = _dialogue(interpreter, request, said)
    return question_about(clauses) or graph_of(clauses)


def _dialogue(
    interpreter: Interpreter, request: Request, said: Sequence[str]
) -> tuple[list[ClarifyingQuestion], list[Clause]]:
    """(the questions that these answers were given to, the request as it is clear by now)."""
    if len(said) > MAX_QUESTIONS:
        raise RequestError(f"{len(said)} answers to clarifying questions: must be at most {MAX_QUESTIONS}")
    clauses, asked = interpreter.clauses(request.text), []
    for answer in said:
        if half_pair(answer):
            raise RequestError("answer: contains an unpaired surrogate, which cannot be encoded as UTF-8")
        question = question_about(clauses)
        if question is None:
            raise RequestError(f"answer = {answer[:60]!r}: there is no clarifying question to answer")
        asked.append(question)
        clauses = clarified(clauses, question, answer, interpreter)
    return asked, clauses
