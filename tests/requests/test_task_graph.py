"""Validation of task graphs, and execution of each step as soon as its dependencies are solved."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from examples import examples
from symphony_fl.requests.aggregation import Answer, elected
from symphony_fl.requests.execution import Executor, Solved, StepFailed
from symphony_fl.requests.payload import Question
from symphony_fl.requests.request import Request, RequestError
from symphony_fl.requests.task_graph import MAX_STEPS, Step, TaskGraph
from symphony_fl.society.actions import Awarded, Watch

TWO_AND_ONE = TaskGraph(
    (Step("sort", ("dbca",)), Step("sort", ("tea",)), Step("join", (0, "+", 1)), Step("max", ("741",)))
)


class Solver:
    """Answers immediately with the question in capitals, and records which questions overlapped."""

    def __init__(self, silent: frozenset[str] = frozenset()) -> None:
        self.silent = silent
        self.asked: list[tuple[str, str]] = []
        self.together = 0
        self._open = 0

    async def ask(
        self, question: Question, seconds: float, answers: int, watch: Watch | None = None
    ) -> Sequence[Answer]:
        self.asked.append((question.skill, question.question))
        self._open += 1
        self.together = max(self.together, self._open)
        await asyncio.sleep(0)
        self._open -= 1
        return (
            ()
            if question.skill in self.silent
            else [Answer(question.question.upper(), f"agent {n}", 0.5) for n in range(answers)]
        )


def _run(graph: TaskGraph, network: Solver) -> list[Solved | StepFailed]:
    seen: list[int] = []
    found = asyncio.run(
        Executor(
            network, lambda number, event: seen.append(number) if isinstance(event, Solved) else None
        ).run(graph, Request("x", answers=2))
    )
    assert sorted(seen) == [number for number, one in enumerate(found) if isinstance(one, Solved)]
    return found


def test_answers_are_filled_into_the_questions_of_later_steps() -> None:
    network = Solver()
    found = _run(TWO_AND_ONE, network)
    assert [one.elected.text for one in found if isinstance(one, Solved)] == [
        "DBCA",
        "TEA",
        "DBCA+TEA",
        "741",
    ]
    assert network.asked == [("sort", "dbca"), ("sort", "tea"), ("max", "741"), ("join", "DBCA+TEA")]
    assert network.together == 3
    assert TWO_AND_ONE.results == (2, 3)


def test_a_step_without_an_answer_fails_those_that_need_it_and_no_others() -> None:
    silent = Solver(frozenset({"join"}))
    graph = TaskGraph((*TWO_AND_ONE.steps, Step("next", (2,))))
    first, second, joined, largest, last = _run(graph, silent)
    assert isinstance(first, Solved) and isinstance(second, Solved) and isinstance(largest, Solved)
    assert "step 3, join of 'DBCA+TEA': no agent offered to answer" in str(joined)
    assert isinstance(last, StepFailed) and ("next", "") not in silent.asked


@pytest.mark.parametrize(
    ("steps", "named"),
    [
        ((), "0 subtasks: must be 1 to 16"),
        ((Step("sort", ("a",)),) * (MAX_STEPS + 1), "17 subtasks"),
        ((Step("sort", ()),), "subtask 0, sort: has no question"),
        ((Step("sort", (0,)),), r"subtask 0, sort: depends on \[0\]"),
        (
            (Step("sort", ("a",)), Step("sort", (2,)), Step("sort", ("b",))),
            r"subtask 1, sort: depends on \[2\]",
        ),
        ((Step("sort", (-1,)),), r"depends on \[-1\]"),
    ],
)
def test_graphs_that_cannot_run_are_rejected(steps: tuple[Step, ...], named: str) -> None:
    with pytest.raises(RequestError, match=named):
        TaskGraph(steps)


def test_a_step_that_was_awarded_and_not_answered_says_so() -> None:
    class Late(Solver):
        async def ask(
            self, question: Question, seconds: float, answers: int, watch: Watch | None = None
        ) -> Sequence[Answer]:
            assert watch is not None
            watch(Awarded(0, (), 1))
            return ()

    (failed,) = asyncio.run(Executor(Late()).run(TaskGraph((Step("sort", ("ba",)),)), Request("x")))
    assert str(failed) == "step 1, sort of 'ba': no agent answered in time"


def test_votes_are_weighted_and_bounded() -> None:
    certain = Answer("liar", "a", 1.0)
    modest = [Answer("Right  answer", "b", 0.4), Answer("right answer", "c", 0.4)]
    best, share = elected([certain, *modest])
    assert (best.text, share) == ("Right  answer", pytest.approx(0.8 / 1.55))
    assert elected([certain, modest[0]])[0] is certain
    unsure = Answer(certain.text, "other", certain.confidence / 2)
    assert elected([unsure, certain])[0] is certain, "of those who say the same, the most confident"
    with pytest.raises(ValueError, match="no answers"):
        elected([])


@examples(60)
@given(st.lists(st.tuples(st.sampled_from(["x", "y"]), st.floats(0, 1)), min_size=4, max_size=9))
def test_one_agent_never_outvotes_four_that_agree(others: list[tuple[str, float]]) -> None:
    honest = [Answer("truth", str(number), confidence) for number, (_, confidence) in enumerate(others)]
    assert elected([Answer("lie", "liar", 1.0), *honest])[0].text == "truth"


@pytest.mark.parametrize(
    ("fields", "named"),
    [
        ({"text": "  "}, "text has 2 characters"),
        ({"text": "x" * 4001}, "text has 4001"),
        ({"text": "x", "document": "x" * 100_001}, "document has 100001"),
        ({"text": "x", "constraints": ("x",) * 17}, "constraints"),
        ({"text": "\ud800"}, "text: contains an unpaired surrogate"),
        ({"text": "x", "document": "\ud800"}, "document: contains an unpaired surrogate"),
        ({"text": "x", "constraints": ("x", "\udfff")}, "constraints: contains an unpaired surrogate"),
        ({"text": "x", "answers": 0}, "answers = 0"),
        ({"text": "x", "seconds": float("nan")}, "seconds = nan"),
        ({"text": "x", "seconds": 601.0}, "seconds = 601"),
    ],
)
def test_requests_are_bounded(fields: dict[str, object], named: str) -> None:
    with pytest.raises(RequestError, match=named):
        Request(**fields)  # type: ignore[arg-type]
