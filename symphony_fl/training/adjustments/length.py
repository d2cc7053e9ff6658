"""The rounds, the intervals and the time limits of a run."""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import replace

from symphony_fl.build.components import list_validation_tasks
from symphony_fl.build.validation_checks import STOPPABLE_STRATEGIES
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError
from symphony_fl.learning.skills.base import CONTROL
from symphony_fl.training.choices import Choice, list_choices
from symphony_fl.training.draft import Draft
from symphony_fl.training.duration import Durations, estimate_durations
from symphony_fl.training.facts import Facts
from symphony_fl.training.length import (
    MAX_DENSE_ROUNDS,
    RunLength,
    choose_length,
    count_epoch_rounds,
    count_needed_rounds,
)

TIMEOUT_MARGIN = 3  # of `limits.round_timeout` over the estimate of a round or an evaluation


def size_run(facts: Facts, draft: Draft) -> tuple[list[Choice], RunLength, Durations]:
    """Return the choices of the run's length, with the estimates behind them. Raises RecipeError."""
    recipe = draft.recipe
    durations = estimate_durations(recipe, facts.context.model, on_devices=facts.on_devices)
    if not facts.on_devices and any(task.origin == CONTROL for task in list_validation_tasks(recipe)):
        twice = replace(durations, fixed=durations.fixed + 2 * durations.validation, validation=0.0)
        length = _choose_length(facts, draft, twice)
        reason = "Without real questions, only the start and the end are compared."
        control = [Choice("tasks.validate_every", length.rounds, reason), Choice("tasks.patience", 0, reason)]
        if not draft.apply(control).departs("tasks.validate_every", "tasks.patience"):
            return [*control, *_choose_limits(facts, recipe, length, twice)], length, twice
    length = _choose_length(facts, draft, durations)
    return (
        [*_choose_intervals(draft, length), *_choose_limits(facts, recipe, length, durations)],
        length,
        durations,
    )


def _choose_length(facts: Facts, draft: Draft, durations: Durations) -> RunLength:
    """Return the default length, or that for the user's rounds and time limit where they depart from it."""
    recipe = draft.recipe
    if facts.epochs and facts.source.is_generated:
        raise LocalRecipeError(
            "--epochs: the questions are generated without end; give --minutes or rounds=N"
        )
    rounds = _find_fixed_rounds(facts, draft)
    minutes = facts.minutes

    def choose() -> RunLength:
        return choose_length(recipe, durations, rounds=rounds, epochs=facts.epochs, minutes=minutes)

    def departs(key: str, value: float) -> bool:
        return draft.apply([Choice(key, value, "")]).departs(key)

    can_stop = recipe.strategy.name in STOPPABLE_STRATEGIES
    if departs("limits.minutes", choose().minutes if can_stop else 0.0):
        minutes = recipe.limits.minutes or math.inf
    if departs("rounds", choose().rounds):
        rounds = recipe.rounds
    if facts.minutes and rounds and not (can_stop or recipe.autonomous):
        raise LocalRecipeError(
            f"--minutes: strategy {recipe.strategy.name!r} cannot stop early; give only rounds=N"
        )
    return choose()


def _find_fixed_rounds(facts: Facts, draft: Draft) -> int | None:
    """Return the default rounds of a run whose data does not decide them; None for other runs."""
    default: int = draft.values["rounds"]
    if facts.epochs or (facts.minutes and facts.source.is_generated and not facts.on_devices):
        return None
    if facts.source.rounds or draft.recipe.privacy.epsilon:  # a private run fills the time with its batch
        return default
    if facts.on_devices:  # a sample does not show the size of the devices' data
        epoch = math.ceil(count_epoch_rounds(draft.recipe, facts.member_rows or [0]))
        return max(default, count_needed_rounds(draft.recipe), min(epoch, MAX_DENSE_ROUNDS))
    return None


def _choose_intervals(draft: Draft, length: RunLength) -> Iterator[Choice]:
    """Choose the rounds between validations, and the validations before an early stop."""
    if not draft.recipe.tasks.validation:
        return
    interval = Choice(
        "tasks.validate_every", length.validate_every, "Validation takes a small share of the time."
    )
    yield interval
    recipe = draft.apply([interval]).recipe
    if recipe.tasks.patience and getattr(recipe.learner, "schedule", "") == "linear":
        half = length.rounds // recipe.tasks.validate_every // 2
        if half > recipe.tasks.patience:
            yield Choice(
                "tasks.patience", half, "Scores oscillate while the rate is high, and settle as it decays."
            )


def _choose_limits(facts: Facts, recipe: Recipe, length: RunLength, durations: Durations) -> Iterator[Choice]:
    """Choose the rounds, and the options that follow from them and from their time."""
    yield Choice(
        "rounds", length.rounds, "The data, the job's minimum of steps and the time limit decide it."
    )
    yield Choice("tasks.evaluate_every", length.rounds, "The test rows are scored before and after training.")
    if recipe.selfplay.name == "votes":
        yield Choice(
            "selfplay.warmup", length.rounds // 3, "The model learns from the labelled rows before it votes."
        )
    if recipe.strategy.name in STOPPABLE_STRATEGIES:
        yield Choice("limits.divergence", "stop", "A diverged run does not recover.")
        yield Choice(
            "limits.minutes",
            length.minutes,
            "It is --minutes, or the default cap if that leaves enough steps.",
        )
    elif facts.minutes and recipe.autonomous:
        values = {"strategy": {"name": recipe.strategy.name, "seconds": 60.0 * facts.minutes}}
        yield from list_choices(values, "It is --minutes.")
    longest = TIMEOUT_MARGIN * max(durations.round + durations.validation, durations.fixed)
    if longest > recipe.limits.round_timeout:
        yield Choice(
            "limits.round_timeout", float(math.ceil(longest)), "Slow agents must not count as missing."
        )
