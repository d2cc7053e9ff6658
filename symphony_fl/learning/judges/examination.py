"""Screening of judges: an agent must pass questions with known answers before it judges others.

An incompetent judge is harmful, because it picks a fixed position or obeys instructions in an answer.
"""

from __future__ import annotations

import re
from collections.abc import Sequence

from symphony_fl.learning.judges.pairwise import SwappedJudge
from symphony_fl.learning.judges.reliability import better_than_chance
from symphony_fl.learning.judges.verdicts import Pair
from symphony_fl.learning.skills.base import Skill, Task

QUESTIONS = 24  # maximum per screening; 17 correct of 24 is significant
FEWEST = 5  # the fewest questions that allow a significant result
_LABEL = re.compile(r"\n\w+:\s*$")


def gold_pairs(skill: Skill, tasks: Sequence[Task]) -> tuple[list[Pair], list[str]]:
    """Pair each task's answer with a wrong answer taken from another task.

    Returns the pairs and the position of each correct answer, "A" or "B". A task for which all other answers
    are also correct is skipped.
    """
    answers = [_format_answer(skill, task) for task in tasks]
    pairs: list[Pair] = []
    truth: list[str] = []
    for index, task in enumerate(tasks):
        others = [*answers[index + 1 :], *answers[:index]]
        wrong = next((answer for answer in others if skill.verify(task, answer) == 0), None)
        if wrong is None:
            continue
        position = "AB"[len(pairs) % 2]
        first, second = (answers[index], wrong) if position == "A" else (wrong, answers[index])
        pairs.append(Pair(_extract_question(task), first, second))
        truth.append(position)
    return pairs, truth


def _extract_question(task: Task) -> str:
    """Strip the few-shot examples and the trailing answer label from a task's prompt."""
    return _LABEL.sub("", task.prompt.rpartition("\n\n")[2])


def _format_answer(skill: Skill, task: Task) -> str:
    """Return a correct answer as a model would write it: the first, if the task lists several on separate lines."""
    first = task.answer.partition("\n")[0]
    return first if skill.verify(task, first) == 1 else task.answer


def passes(judge: SwappedJudge, skill: Skill, tasks: Sequence[Task]) -> bool:
    """Return whether a judge significantly prefers these tasks' correct answers to wrong ones."""
    pairs, truth = gold_pairs(skill, tasks)
    return better_than_chance(judge.compare(pairs), truth)
