"""The settings, the batch and the noise of a private run."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Iterator

from symphony_fl.build.checks import check_recipe
from symphony_fl.build.privacy import can_prepare_start, compute_plan_cost, compute_rate, get_batch
from symphony_fl.config.recipe import LocalRecipeError
from symphony_fl.learning.privacy.accounting import calibrate_noise
from symphony_fl.training.adjustments.targets import SAMPLING_OPTIONS
from symphony_fl.training.choices import REMOVED, Choice
from symphony_fl.training.draft import Draft
from symphony_fl.training.duration import estimate_durations
from symphony_fl.training.facts import Facts
from symphony_fl.training.length import (
    DEFAULT_MINUTES,
    PLANNED_SHARE,
)
from symphony_fl.training.presets import select_parts

FULL_SIGNAL = 50.0  # batch over noise multiplier, below which the rate falls in proportion
MIN_BATCH = 8
MAX_EPOCHS = 6
DENSITY = 0.25  # of the trained layers


def choose_private_settings(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Select the private preset, and remove the parts that read rows outside the noisy sum. Raises RecipeError."""
    recipe = draft.recipe
    if recipe.open_ended:
        raise LocalRecipeError("--epsilon: a budget needs a number of rounds, not strategy.open_ended")
    is_supervised = bool(getattr(recipe.learner, "supervised", 0))
    for option in sorted(["prompts", *SAMPLING_OPTIONS]):
        if is_supervised and draft.departs(f"learner.{option}"):
            raise LocalRecipeError(
                f"learner.{option}: a private run on answers uses no GRPO, unless learner.supervised=0"
            )
    parts = ["steps", "layers", "rows", "targets" if is_supervised else "sampling"]
    if recipe.learner.name == "grpo":
        parts.append("learner")
    if can_prepare_start(recipe):
        if recipe.adapter.kind == "lora":
            parts.append("whitening")
        if facts.rows.labels:
            parts.append("labels")
    elif not recipe.adapter.start:
        parts.append("frozen")
    yield from select_parts("private", *parts)
    for section in ("memory", "curriculum", "reward", "selfplay"):
        yield Choice(section, REMOVED, "Only the noisy sum may read the rows.")


def scale_private_settings(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Fit the private preset to the model's size and to the trained layers."""
    if facts.scale.rate_factor != 1:
        rate = draft.values["learner"]["learning_rate"] * facts.scale.rate_factor
        yield Choice("learner.learning_rate", rate, "This model takes smaller steps.")
    if "exchange" in draft.values and draft.recipe.exchange.selection.name == "topk":
        reason = "Noise hides the largest changes, so agents send a quarter of the trained layers."
        yield Choice("exchange.selection.name", "topk", reason)
        yield Choice("exchange.selection.density", DENSITY * draft.recipe.privacy.layers, reason)


def choose_private_batch(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Choose the batch that gives the user's epochs, or else the largest that fits the time."""
    recipe = check_recipe(draft.recipe)
    key = "learner.supervised" if getattr(recipe.learner, "supervised", 0) else "learner.prompts"
    reason = "The largest batch within the time and the epochs dilutes the noise most."
    units = recipe.privacy.units
    steps = recipe.rounds * max(1, recipe.learner.steps)
    batch = min(units, math.ceil((facts.epochs or MAX_EPOCHS) * units / steps))

    def estimate(size: int) -> float:
        candidate = draft.apply([Choice(key, size, reason)]).recipe
        durations = estimate_durations(candidate, facts.context.model, on_devices=facts.on_devices)
        return durations.estimate_total(recipe.rounds, 1)

    if facts.minutes or not facts.epochs:
        seconds = 60 * PLANNED_SHARE * (facts.minutes or DEFAULT_MINUTES)
        fitting = bisect_right(range(1, batch + 1), seconds, key=estimate)
        batch = max(fitting, 1 if facts.minutes else min(batch, MIN_BATCH))
    yield Choice(key, batch, reason)


def choose_noise(facts: Facts, draft: Draft) -> Iterator[Choice]:
    """Choose the least noise at which all steps fit the budget, and a learning rate that this noise allows."""
    recipe = draft.recipe
    spent = compute_plan_cost(recipe)
    epsilon = recipe.privacy.epsilon - spent.epsilon
    delta = recipe.privacy.delta - spent.delta
    try:
        noise = calibrate_noise(epsilon, compute_rate(recipe), recipe.rounds * recipe.learner.steps, delta)
    except ValueError as error:
        raise LocalRecipeError(f"--epsilon: {error}") from None
    yield Choice("privacy.noise", noise, "It is the least at which all steps fit the budget.")
    factor = min(1.0, get_batch(recipe) / noise / FULL_SIGNAL)
    rate = float(f"{recipe.learner.learning_rate * factor:.2g}")
    if rate != recipe.learner.learning_rate:
        reason = "Adam's steps keep their length on pure noise, so a small batch or a large model lowers it."
        yield Choice("learner.learning_rate", rate, reason)
