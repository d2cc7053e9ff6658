"""The settings of `symphony train --epsilon`, and the plan's lines on privacy."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Callable
from pathlib import Path
from statistics import fmean

from symphony_fl.build.checks import check_recipe
from symphony_fl.build.privacy import can_prepare_start, compute_plan_cost, compute_rate, get_batch
from symphony_fl.build.sources import PlanContext, Values, get_source
from symphony_fl.config.layers import merged
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError
from symphony_fl.learning.privacy.accounting import calibrate_noise
from symphony_fl.training.duration import estimate_durations
from symphony_fl.training.length import DEFAULT_MINUTES, PLANNED_SHARE, count_draws, count_rows
from symphony_fl.training.scaling import choose_scale

ROUNDS = 24
RATE = 8e-2
FULL_SIGNAL = 50.0  # batch over noise multiplier, below which the rate falls in proportion
TARGET_CLIP = 4.0  # a lower one weights a solved row like a wrong one
LAYERS = 0.4  # noise in earlier layers costs more than they learn
MIN_BATCH = 8
MAX_EPOCHS = 6
DENSITY = (
    0.25  # of the trained layers; noise hides the largest changes, so fewer would lose most of the signal
)
WHITENED_DIRECTIONS, WARM_STEPS = 64, 20
CANARIES = 64
FEW_UNITS = 300
UNEVEN_RATIO = 1.2  # between the row counts of two agents
_GRPO_KEYS = (
    "prompts samples temperature clip_low clip_high normalization scale_rewards ratio ratio_cap kl_correction "
    "kl_reference truncation_penalty objective explore"
)


def add_privacy_overrides(
    overrides: list[str], epsilon: float | None, unit: str, *, audit: bool
) -> list[str]:
    """Return the overrides with those that the arguments of `train` stand for. Raises LocalRecipeError."""
    if epsilon is not None and not epsilon > 0:
        raise LocalRecipeError(f"--epsilon {epsilon:g}: must be above 0; leave it out to train without noise")
    added = {"privacy.epsilon": epsilon, "privacy.unit": unit}
    for key in (item.partition("=")[0] for item in overrides):
        if added.get(key):
            raise LocalRecipeError(f"{key}: is also set by an argument; remove one")
    added["privacy.canaries"] = CANARIES * audit
    return [f"{key}={value}" for key, value in added.items() if value] + overrides


def choose_private_defaults(plan: PlanContext, defaults: Values, plain: Recipe) -> Values:
    """Return `defaults` without the parts that read rows outside the noisy sum. `plain` is their recipe."""
    rows = plain.tasks.rows[0]
    if plain.open_ended:
        raise LocalRecipeError("--epsilon: a budget needs a number of rounds, not strategy.open_ended")
    is_supervised = bool(getattr(plain.learner, "supervised", 0))
    if is_supervised and (idle := plan.keys & {f"learner.{key}" for key in _GRPO_KEYS.split()}):
        raise LocalRecipeError(
            f"{min(idle)}: a private run on answers uses no GRPO, unless learner.supervised=0"
        )
    learner: Values = {"steps": 1, "beta2": 0.99, "learning_rate": RATE * choose_scale(plain).rate_factor}
    if plain.learner.name == "grpo":
        learner |= {"adjust_logits": False, "schedule": "linear"}
    layers = plain.privacy.layers if "privacy.layers" in plan.keys else LAYERS
    values: Values = {
        "rounds": ROUNDS,
        "learner": learner | ({} if is_supervised else {"normalization": "token", "scale_rewards": "group"}),
        "tasks": {"validation": 0, "patience": 0, "order": "random"},
        "privacy": {"layers": layers},
    }
    if is_supervised:
        values["privacy"]["clip"] = TARGET_CLIP
    if can_prepare_start(plain):
        values["privacy"] |= {"whiten": WHITENED_DIRECTIONS, "warm_start": WARM_STEPS * bool(rows.labels)}
    elif not plain.adapter.start:
        values["adapter"] = {"kind": "lora_fa"}
    if "exchange" in defaults and plain.exchange.selection.name == "topk":
        values["exchange"] = {"selection": {"name": "topk", "density": DENSITY * layers}}
    off = ("memory", "curriculum", "reward", "selfplay")
    return merged(Recipe, {key: value for key, value in defaults.items() if key not in off}, values)


def choose_batch(
    plan: PlanContext, build: Callable[..., Recipe], epochs: float | None, minutes: float | None
) -> Values:
    """Return the batch that gives `epochs`, or else the largest that fits the time. Larger ones dilute the noise."""
    recipe = check_recipe(build())
    key, units = "supervised" if getattr(recipe.learner, "supervised", 0) else "prompts", recipe.privacy.units
    batch = min(
        units, math.ceil((epochs or MAX_EPOCHS) * units / (recipe.rounds * max(1, recipe.learner.steps)))
    )

    def estimate(size: int) -> float:
        durations = estimate_durations(
            build({"learner": {key: size}}), plan.model, on_devices=plan.on_devices
        )
        return durations.estimate_total(recipe.rounds, 1)

    if minutes or not epochs:
        fitting = bisect_right(
            range(1, batch + 1), 60 * PLANNED_SHARE * (minutes or DEFAULT_MINUTES), key=estimate
        )
        batch = max(fitting, 1 if minutes else min(batch, MIN_BATCH))
    return {"learner": {key: batch}}


def choose_noise(recipe: Recipe) -> Values:
    """Return the least noise at which all steps fit the budget, and a learning rate that this noise allows."""
    options, steps = recipe.privacy, recipe.rounds * recipe.learner.steps
    spent = compute_plan_cost(recipe)
    try:
        noise = calibrate_noise(
            options.epsilon - spent.epsilon, compute_rate(recipe), steps, options.delta - spent.delta
        )
    except ValueError as error:
        raise LocalRecipeError(f"--epsilon: {error}") from None
    # Adam's steps keep their length when they hold only noise, which would ruin the model.
    rate = recipe.learner.learning_rate * min(1.0, get_batch(recipe) / noise / FULL_SIGNAL)
    return {"privacy": {"noise": noise}, "learner": {"learning_rate": float(f"{rate:.2g}")}}


def describe_privacy(recipe: Recipe, *, on_devices: bool) -> list[str]:
    """Return the plan's lines on the guarantee and its limits, or on the lack of one."""
    options, rows = recipe.privacy, recipe.tasks.rows[0]
    if rows.cells == "invented":
        return [
            f"{'privacy':<10} training uses made-up cells, so peers can learn only the schema and any --questions"
        ]
    if not options.epsilon:
        return _describe_exposure(recipe, on_devices=on_devices)
    uncovered = ["the names of the files and columns"]
    if rows.test or on_devices:
        uncovered.append("the --test rows, with their labels, scores and completions")
    if recipe.adapter.start:
        uncovered.append("the data behind the initial adapter")
    if rows.has_tools or rows.rewards:
        uncovered.append("other data that your code reads")
    lines = [
        f"{'privacy':<10} epsilon {options.epsilon:g}, delta {options.delta:g} per {options.unit or 'row'}: "
        f"{options.plan_epsilon:g} for the plan, then noise {options.noise:g} on {compute_rate(recipe):.1%} of about "
        f"{options.units:,} units per agent and step",
        f"{'public':<10} {'; '.join(uncovered)}",
    ]
    if on_devices:
        lines.append("note: each device needs --test; if it has more rows than this file, set privacy.units")
    elif not rows.test:
        lines.append("note: without --test, the run reports no score, and its plan takes more of the budget")
    if rows.metric in ("exact", "match") and not (rows.labels or rows.has_tools):
        origin = "the --test rows" if rows.test else "the noisy counts"
        lines.append(f"note: {origin} show no labels; for a classifier, set tasks.rows.labels=[A,B,...]")
    if options.units < FEW_UNITS:
        lines.append(f"warning: with under {FEW_UNITS} units per agent, the noise may hide much of the task")
    return lines


def _describe_exposure(recipe: Recipe, *, on_devices: bool) -> list[str]:
    """Return the lines of a run without noise, with the number of times that it trains on a row."""
    rows = recipe.tasks.rows[0]
    exposure = "the data"
    notes = []
    if not (get_source(rows).is_generated or rows.generated_tasks or recipe.open_ended):
        sizes = count_rows(recipe)
        draws = recipe.rounds * count_draws(recipe)
        most = draws / min(sizes)
        least = draws / max(sizes)
        exposure = f"the rows, each seen about {draws / fmean(sizes):.1f} times"
        if on_devices:
            exposure += " in a file of this size, and more often in a smaller one"
        elif most > UNEVEN_RATIO * least:
            agent = sizes.index(min(sizes))
            smallest = Path(rows.files[agent]).name if rows.files else f"agent {agent}"
            exposure = f"the rows, each seen {least:.1f} to {most:.1f} times, most often those of {smallest}"
            notes.append(
                "note: all agents take the same steps and have equal weights, whatever their row counts"
            )
    readers = "users of the adapter" if recipe.strategy.name == "isolated" else "peers"
    return [f"{'privacy':<10} none: {readers} can learn {exposure}; see docs/privacy.md", *notes]
