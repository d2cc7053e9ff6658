"""Judges are examined by questions whose answers are known."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from symphony_fl.benchmarks.simulated_judges import StubbornJudge
from symphony_fl.learning.generation import Generated
from symphony_fl.learning.judges.examination import FEWEST, gold_pairs, passes
from symphony_fl.learning.judges.pairwise import SwappedJudge
from symphony_fl.learning.judges.verdicts import Pair
from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.skills.base import Task
from symphony_fl.learning.tasks.task_sampler import held_out

NQ = get_skill("nq")


class Knowing:
    """A judge that knows the answers to some questions, and else names the first one."""

    def __init__(self, answers: dict[str, str], wrong: bool = False) -> None:
        self.answers, self.wrong = answers, wrong

    def __call__(
        self,
        prompts: Sequence[str],
        *,
        choices: Sequence[str] = (),
        max_new_tokens: int = 64,
        stop: Sequence[object] = (),
        seed: int = 0,
    ) -> list[Generated]:
        return [Generated(self._place(prompt), 1.0, 1) for prompt in prompts]

    def _place(self, prompt: str) -> str:
        right = next((answer for question, answer in self.answers.items() if question in prompt), "")
        first = right in prompt.partition("[answer A")[2].partition("[answer B")[0]
        return "A" if first != self.wrong else "B"


def test_pairs_of_known_truth() -> None:
    tasks = [
        Task("nq", "Q: a?\nA: b\n\nQ: who painted the mona lisa?\nA:", "Leonardo\nLeonardo da Vinci"),
        Task("nq", "Q: who painted it?\nA:", "leonardo"),
        Task("nq", "Q: what is gold?\nA:", "Au"),
    ]
    pairs, truth = gold_pairs(NQ, tasks)
    assert pairs == [
        Pair("Q: who painted the mona lisa?", "Leonardo", "Au"),
        Pair("Q: who painted it?", "Au", "leonardo"),
        Pair("Q: what is gold?", "Au", "Leonardo"),
    ]
    assert truth == ["A", "B", "A"]
    assert gold_pairs(NQ, tasks[:2]) == ([], []), "all others are right as well"


@pytest.mark.parametrize("skill", ["nq", "openqa", "gsm8k"])
def test_only_an_accurate_judge_passes_screening(skill: str) -> None:
    tasks = held_out([skill], FEWEST, 0)
    pairs, truth = gold_pairs(get_skill(skill), tasks)
    known = {
        pair.prompt: pair.a if place == "A" else pair.b for pair, place in zip(pairs, truth, strict=True)
    }
    assert passes(SwappedJudge(Knowing(known)), get_skill(skill), tasks)
    assert not passes(SwappedJudge(Knowing(known, wrong=True)), get_skill(skill), tasks)
    assert not passes(SwappedJudge(StubbornJudge()), get_skill(skill), tasks), "it names the first answer"
