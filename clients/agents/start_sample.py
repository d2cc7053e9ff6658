"""A short evaluation before training, for a model that solves none of a large test set.

If `SAMPLE_ROWS` random rows all score 0, the accuracy is below 1% with 95% confidence. The other rows then count as
wrong. Answering them would delay the first round by minutes.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from pathlib import Path

from clients.agents.greedy_answers import Answers, answer_tasks
from symphony_fl.config.options import Recipe
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.skills import Task

MIN_ROWS = 1000
FIRST_ROWS = 30  # so that a capable model loses little time
SAMPLE_ROWS = 300


def answer_failing_sample(
    policy: Policy, recipe: Recipe, tasks: Sequence[Task], shared: Path | None
) -> Answers | None:
    """Return the answers to a sample if all are wrong, or None if every task has to be answered."""
    if len(tasks) < MIN_ROWS or len(recipe.tasks.skills) > 1 or not recipe.has_targets:
        return None
    if any(rows.rewards or rows.has_tools for rows in recipe.tasks.rows):  # their reward is reported too
        return None
    indices = random.Random(0).sample(range(len(tasks)), SAMPLE_ROWS)
    answers = Answers(tasks)
    for part in (indices[:FIRST_ROWS], indices[FIRST_ROWS:]):
        sampled = answer_tasks(
            policy, recipe, [tasks[index] for index in part], recipe.learner.max_new_tokens, shared
        )
        if any(sampled.scores) or sampled.skips.total():
            return None
        answers.by_index |= {part[index]: answer for index, answer in sampled.by_index.items()}
    return answers
