"""The choice of a learning rate for each compared recipe, on another seed and on rows that the comparison omits."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from symphony_fl.build.checks import check_recipe
from symphony_fl.build.sources import (
    get_source,
)
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError
from symphony_fl.reports.tables import Table

TUNING_SEED = 1000
VALIDATION_ROWS = 256  # at least; a skill gives at most a tenth of its rows

Trials = Mapping[float, Mapping[str, Any]]
"""The results of one recipe by learning rate."""


def build_tuning_recipe(recipe: Recipe) -> Recipe:
    """Return the recipe that evaluates on validation rows instead of the test rows.

    Generated skills have no validation rows, and get another draw of held-out tasks.

    Raises
    ------
    RecipeError
        The recipe's data has neither.
    """
    tasks = recipe.tasks
    lacks_rows = any(get_source(rows).is_generated and not rows.questions for rows in tasks.rows)
    if lacks_rows or tasks.tests or tasks.sources:
        raise RecipeError(
            f"--rates: recipe {recipe.name!r} has no validation rows; use tasks.rows, with questions for a database"
        )
    changes: dict[str, Any] = {"held_out_seed": tasks.held_out_seed + TUNING_SEED}
    if tasks.rows:
        changes = {
            "rows": [rows.model_copy(update={"test": ""}) for rows in tasks.rows],
            "held_out": 1,
            "validation": max(tasks.validation, VALIDATION_ROWS),
        }
        if not tasks.patience:
            changes["validate_every"] = recipe.rounds
    changes["evaluate_every"] = recipe.rounds
    try:
        return check_recipe(
            recipe.model_copy(update={"seed": TUNING_SEED, "tasks": tasks.model_copy(update=changes)})
        )
    except RecipeError as error:
        raise RecipeError(f"--rates: recipe {recipe.name!r} cannot be validated: {error}") from None


def choose_rate(name: str, trials: Trials) -> float:
    """Return the rate with the lowest validation loss, or else the highest score. Raises RecipeError if all failed."""
    scores = {rate: score[1] for rate, result in trials.items() if (score := _read_criterion(result))}
    if not scores:
        raise RecipeError(f"--rates: no run of {name!r} completed without diverging; try lower rates")
    by_loss = any((score := _read_criterion(result)) and score[0] == "loss" for result in trials.values())
    return (min if by_loss else max)(scores, key=scores.__getitem__)


def format_trials(trials: Mapping[str, Trials]) -> str:
    """Format the validation result of each recipe and rate, and mark the chosen rates."""
    rates = sorted(next(iter(trials.values())))
    rows = []
    at_edge = []
    for name, results in trials.items():
        best = choose_rate(name, results)
        cells = []
        for rate in rates:
            score = _read_criterion(results[rate])
            text = f"{score[0]} {score[1]:.3f}" if score else results[rate].get("stopped_by", "failed")
            if rate == best:
                text += " *"
            cells.append(text)
        rows.append((name, *cells))
        at_edge += [name] if best in (rates[0], rates[-1]) else []
    note = f"Validation after training with seed {TUNING_SEED}; * marks the chosen learning rate."
    if at_edge:
        note += f" It is the lowest or highest for {', '.join(at_edge)}, so a wider range may do better."
    return f"{Table('rates', '', ('', *map('{:g}'.format, rates)), tuple(rows)).text()}\n\n  {note}\n"


def _read_criterion(result: Mapping[str, Any]) -> tuple[str, float] | None:
    """Return the (name, value) that ranks a trial: the first of validation loss, reward and score, or else accuracy.

    Return None if the run failed or diverged.
    """
    if result["status"] != "completed" or result.get("stopped_by") == "divergence":
        return None
    validation = result.get("validation") or {"accuracy": result["accuracy_after"]}
    return next(
        (name, validation[name]) for name in ("loss", "reward", "score", "accuracy") if name in validation
    )
