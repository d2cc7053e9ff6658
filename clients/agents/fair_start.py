"""The score of an untrained classifier as `symphony predict` would use it.

Such a model often answers in a sentence, which a label's token limit cuts off. Its greedy accuracy then shows only that
it lacks the format.
"""

from __future__ import annotations

from pathlib import Path
from statistics import fmean

from clients.agents.greedy_answers import Answers, hash_tasks
from clients.agents.shared_work import compute_parts
from symphony_fl.build.learners import task_form
from symphony_fl.config.options import Recipe
from symphony_fl.config.rows import MAX_LISTED_LABELS
from symphony_fl.exchange.flat import digest
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.step_hook import run_step_hook
from symphony_fl.serving.answer_reader import AnswerReader

MAX_ROWS = 50


def score_likeliest_labels(
    policy: Policy, recipe: Recipe, answers: Answers, shared: Path | None
) -> dict[str, float]:
    """Return the accuracy on a sample of the rows if the likeliest label replaces every answer that names none.

    The result is empty unless the run's only skill is a classifier with few labels.
    """
    skill = get_skill(recipe.tasks.skills[0])
    reader = AnswerReader(recipe, skill)
    if len(recipe.tasks.skills) > 1 or not (recipe.tasks.rows and reader.is_classifier and answers.by_index):
        return {}
    if len(recipe.tasks.rows[0].labels) > MAX_LISTED_LABELS:  # each costs a pass over its tokens
        return {}
    rows = answers.sample_rows(MAX_ROWS)
    form = task_form(recipe)

    def score_rows(_: int) -> float:
        scores = []
        for task, answer in rows:
            run_step_hook()
            prediction = reader.read(policy, form.prompt(policy.base, task), answer.text, answer.confidence)
            scores.append(skill.verify(task, prediction.answer) if prediction.replaced else answer.score)
        return fmean(scores)

    key = f"labels-{policy.base.digest.hex()}-{digest(policy.get()).hex()}-{hash_tasks(answers.tasks)}"
    (accuracy,) = compute_parts(shared, key, 1, score_rows)
    return {"likeliest/accuracy": accuracy, "likeliest/rows": float(len(rows))}
