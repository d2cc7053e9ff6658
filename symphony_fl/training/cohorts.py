"""`train --models`: the settings of the further models, and the plan's lines about them."""

from __future__ import annotations

from collections.abc import Sequence

from symphony_fl.build.cohorts import explain_unshareable
from symphony_fl.build.components import same_rank
from symphony_fl.build.model_size import describe_precision
from symphony_fl.build.sources import Values
from symphony_fl.config.cohorts import LEARNER_KEYS, MODEL_KEYS
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError


def split_models(model: str, models: str | Sequence[object]) -> tuple[str, list[str]]:
    """Return the first model and the further ones, from `--model` or the comma-separated `--models`."""
    if not models:
        return model, []
    names = [str(name).strip() for name in (models.split(",") if isinstance(models, str) else models)]
    if model or not all(names):
        raise LocalRecipeError("--models: must list names with commas between them, and replaces --model")
    return names[0], names[1:]


def choose_cohort_defaults(first: Recipe, others: Sequence[Recipe], rows: Values) -> Values:
    """Return the values that add the models of the plans `others` to the `first`, whose row options are `rows`."""
    for other in others:
        for key in ("prompt", "thinking", "tool_format"):
            if getattr(other.tasks, key) != getattr(first.tasks, key):
                raise LocalRecipeError(
                    f"--models: {first.model.name} and {other.model.name} need different values of tasks.{key}; "
                    "set one, or choose models of one kind, such as chat models"
                )
    models = [
        one.model.model_dump(include=MODEL_KEYS)
        | {
            key: value
            for key, value in one.learner
            if key in LEARNER_KEYS and value != getattr(first.learner, key)
        }
        for one in others
    ]
    plans = [first, *others]  # tokenizers differ in an answer's length
    longest = {
        key: max(getattr(one.tasks.rows[0], key) for one in plans) for key in ("max_new_tokens", "warm_start")
    }
    return {
        "cohorts": {"models": models},
        "learner": {"max_new_tokens": max(one.learner.max_new_tokens for one in plans)},
        "tasks": {"rows": [rows | longest]},
    }


def describe_models(recipe: Recipe) -> list[str]:
    """Return the plan's lines about each model's agents, and about the solutions between them."""
    if not recipe.cohorts.models:
        return []
    lines = [
        f"cohort     agent {', '.join(map(str, same_rank(one, one.cohort)))}: {one.model.name}, "
        f"{describe_precision(one)}, learning rate {one.learner.learning_rate:g}"
        for one in recipe.list_cohorts()
    ]
    rows = recipe.tasks.rows[0]
    if rows.public and recipe.cohorts.share:
        return [*lines, f"solutions  up to {recipe.cohorts.share} per agent and round, sent as text"]
    reason = explain_unshareable(rows) or (
        "set cohorts.share=16 to exchange them" if rows.public else "the rows are not --public"
    )
    return [*lines, f"solutions  none, so the cohorts learn apart: {reason}"]
