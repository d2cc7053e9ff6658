"""Validation rows and early stopping."""

from __future__ import annotations

from collections.abc import Iterator

from symphony_fl.build.checks import check_recipe
from symphony_fl.build.components import list_validation_tasks
from symphony_fl.build.validation_checks import STOPPABLE_STRATEGIES
from symphony_fl.training.choices import Choice
from symphony_fl.training.draft import Draft
from symphony_fl.training.facts import Facts
from symphony_fl.training.presets import select_parts

MIN_VALIDATION_ROWS = 3


def choose_validation(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Validate where the source has rows for it, and stop at a plateau where the run can."""
    source = facts.source
    has_rows = not source.is_generated or source.has_control or facts.rows.questions or facts.on_devices
    if not (source.can_validate and has_rows) or facts.asked.strategy.name == "centralized":
        return
    preset = select_parts("general", "validation")
    yield from preset
    recipe = draft.apply(preset).recipe
    if not recipe.tasks.validation or recipe.strategy.name not in STOPPABLE_STRATEGIES:
        yield Choice("tasks.patience", 0, "Early stopping needs validation and a round barrier.")
    elif recipe.requests or recipe.feedback.name != "none":
        yield Choice(
            "tasks.patience", 0, "A run that serves requests or learns from feedback continues on a plateau."
        )


def drop_small_validation(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Remove a validation on too few rows, unless the user asks for one."""
    recipe = check_recipe(draft.recipe)
    if (
        facts.on_devices
        or not recipe.tasks.validation
        or len(list_validation_tasks(recipe)) >= MIN_VALIDATION_ROWS
    ):
        return
    reason = "So few rows would select an adapter at random."
    choices = [Choice("tasks.validation", 0, reason), Choice("tasks.patience", 0, reason)]
    if not draft.apply(choices).departs("tasks.validation", "tasks.validate_every", "tasks.patience"):
        yield from choices
