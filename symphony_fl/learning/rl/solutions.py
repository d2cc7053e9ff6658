"""Other models' solutions as supervised targets, for tasks that have a judge but no answer to teach."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from symphony_fl.learning.skills import Task

SOLUTION_WEIGHT = 1.0  # of their loss
_ROUNDING = 1e-6


class Solution(NamedTuple):
    """A peer's completion, and the score that this agent's judge gave it."""

    text: str
    score: float


def select_better(
    solutions: Mapping[Task, Solution], tasks: Sequence[Task], means: Sequence[float]
) -> list[Task]:
    """Return the tasks whose solution beats the mean score of the agent's own attempts, with it as their answer."""
    return [
        replace(task, answer=solutions[task].text)
        for task, mean in zip(tasks, means, strict=True)
        if task in solutions and solutions[task].score > mean + _ROUNDING
    ]
