"""The number of rounds of a `train` run, from its data and its time limit."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING

from symphony_fl.build.components import build_row_skill
from symphony_fl.build.sources import (
    get_source,
)
from symphony_fl.build.weights import count_targets
from symphony_fl.config.options import Recipe
from symphony_fl.launch.progress import counted, duration
from symphony_fl.training.scaling import LARGE_STEPS, choose_scale

if TYPE_CHECKING:
    from symphony_fl.training.duration import Durations

DEFAULT_MINUTES = 25.0
PLANNED_SHARE = (
    0.8  # of a time limit; the rest absorbs errors of the estimate, so that a rate schedule completes
)
MIN_ROUNDS = 14  # of a default run; one epoch of a small file is too few steps
TARGETS_PER_LABEL = 50  # of all agents together
WHITENED_TARGETS_PER_LABEL = 80  # those steps are cheaper
JSON_EPOCHS = 3  # with fewer, a small model fills optional fields that should be left out
MAX_DENSE_ROUNDS = 36  # of a default run that sends every parameter: under 15 MB for four small agents
GENERATED_ROUNDS = 100  # if the time allows; generated questions have no epoch
VALIDATION_SHARE = 0.15  # of the training time, at most
MIN_VALIDATIONS = 4  # after the start, if there are that many rounds
MAX_VALIDATIONS = 50


@dataclass(frozen=True)
class RunLength:
    """The rounds of a run, their validation interval, its time limit (0: none), and a note and a warning about them."""

    rounds: int
    validate_every: int
    minutes: float
    note: str
    warning: str = ""

    def list_remarks(self) -> list[str]:
        """Return the note and the warning as lines of the plan."""
        return [f"{kind}: {text}" for kind, text in (("note", self.note), ("warning", self.warning)) if text]


def choose_length(
    recipe: Recipe, durations: Durations, *, rounds: int | None, epochs: float | None, minutes: float | None
) -> RunLength:
    """Choose the rounds, validation interval and time limit: `rounds` if given, else `epochs` cut to fit `minutes`.

    With neither rounds nor epochs, the aim is one epoch (`GENERATED_ROUNDS` without one) but at least `MIN_ROUNDS`,
    and the time is capped even if `minutes` is None. That default cap gives way to the job's minimum of steps.
    """
    per_epoch = count_epoch_rounds(recipe, count_rows(recipe))
    wanted = rounds or math.ceil((epochs or 1) * per_epoch)
    note = ""
    is_default = rounds is None and epochs is None
    if is_default and get_source(recipe.tasks.rows[0]).is_generated:
        wanted = GENERATED_ROUNDS
    needed = count_needed_rounds(recipe)
    if is_default and recipe.has_whitened_steps and not minutes and wanted > max(MAX_DENSE_ROUNDS, needed):
        wanted = max(MAX_DENSE_ROUNDS, needed)
        note = (
            f"a default run has at most {wanted} rounds, to limit its traffic; --epochs sets another length"
        )
    if is_default and wanted < max(MIN_ROUNDS, needed):
        wanted = max(MIN_ROUNDS, needed)
        note = f"one epoch is too short, so the run has {wanted} rounds; --epochs sets another length"
    cap = minutes or (DEFAULT_MINUTES if is_default else 0.0)

    def estimate(count: int) -> float:
        """Return the estimated seconds of a run of `count` rounds, including its validations."""
        return durations.estimate_total(count, _choose_interval(count, durations))

    fitting = bisect_right(range(1, wanted + 1), 60 * PLANNED_SHARE * (cap or math.inf), key=estimate)
    chosen = rounds or max(fitting, 1)
    steps = recipe.learner.steps
    warning = ""
    if minutes and fitting < min(needed, wanted):
        needed_minutes = math.ceil(estimate(needed) / (60 * PLANNED_SHARE))
        warning = (
            f"{minutes:g} minutes leave about {counted(max(fitting, 1) * steps, 'step')} per agent, but this job "
            f"needs {needed * steps}; set --minutes {needed_minutes}, or choose a smaller model"
        )
    if is_default and not minutes and fitting <= needed:
        chosen = needed
        cap = 0.0  # on a slow machine, any limit could cut off needed steps
        if fitting < wanted:
            note = (
                f"this job needs {needed * steps} steps per agent, so the run may exceed the default of "
                f"{DEFAULT_MINUTES:g} minutes; --minutes sets a limit"
            )
    elif chosen < wanted:
        limit = f"--minutes {minutes:g}" if minutes else f"the default cap of {cap:g} minutes"
        fix = "raise --minutes" if minutes else "set --minutes or --epochs for a longer run"
        note = f"{limit} applies: {counted(wanted, 'round')} would take about {duration(estimate(wanted))}; {fix}"
    return RunLength(chosen, _choose_interval(chosen, durations), cap, note, warning)


def has_enough_rounds(recipe: Recipe, durations: Durations, minutes: float | None) -> bool:
    """Return whether both one epoch and the time limit cover the shortest default run at the recipe's batch size."""
    rounds = max(MIN_ROUNDS, count_needed_rounds(recipe))
    has_rows = get_source(recipe.tasks.rows[0]).is_generated or max(
        count_rows(recipe)
    ) >= rounds * count_draws(recipe)
    seconds = durations.estimate_total(rounds, _choose_interval(rounds, durations))
    return has_rows and seconds <= 60 * PLANNED_SHARE * (minutes or DEFAULT_MINUTES)


def describe_length(recipe: Recipe, durations: Durations, *, is_sample: bool = False) -> str:
    """Return a line with the rounds, the share of the training rows that they use, and the estimated time.

    With `is_sample`, the data is only a sample of the devices', so rows per device replace the share.
    """
    if recipe.open_ended:
        return f"open-ended, about {duration(durations.round)} per round"
    if not recipe.rounds:
        return "no rounds; the run keeps its start"
    sizes = count_rows(recipe)
    draws = recipe.rounds * count_draws(recipe)
    total = duration(durations.estimate_total(recipe.rounds, recipe.tasks.validate_every))
    total += f", at most {recipe.limits.minutes:g} min" if recipe.limits.minutes else ""
    if get_source(recipe.tasks.rows[0]).is_generated:
        noun = "requests" if recipe.tasks.rows[0].has_tools else "questions"
        return f"{counted(recipe.rounds, 'round')} on {draws:,} {noun} per agent, an estimated {total}"
    noun = "units" if recipe.privacy.unit else "rows"
    if is_sample:
        return (
            f"{counted(recipe.rounds, 'round')} on {draws:,} {noun} per device, on this hardware "
            f"an estimated {total}"
        )
    pairs = [(size, recipe.rounds * count_draws(recipe, agent)) for agent, size in enumerate(sizes)]
    if recipe.tasks.order == "shuffled":
        seen = sum(min(size, drawn) for size, drawn in pairs)
        qualifier = ""
    else:  # with replacement
        seen = round(sum(size * -math.expm1(-drawn / size) for size, drawn in pairs))
        qualifier = "about "
    share = f"{seen / sum(sizes):.0%}" if seen >= sum(sizes) / 10 else f"{seen / sum(sizes):.1%}"
    epochs = f", {draws * len(sizes) / sum(sizes):.1f} epochs" if draws >= min(sizes) else ""
    return (
        f"{counted(recipe.rounds, 'round')} on {qualifier}{share} of the training {noun} ({seen:,} of {sum(sizes):,}"
        f"{epochs}), an estimated {total}"
    )


def count_needed_rounds(recipe: Recipe) -> int:
    """Return the rounds that give each agent the minimum of optimizer steps for the model, source and answers."""
    steps = recipe.learner.steps
    rows = recipe.tasks.rows[0]
    needed = max(choose_scale(recipe).min_steps, get_source(rows).min_steps)
    if targets := getattr(recipe.learner, "supervised", 0):
        per_label = WHITENED_TARGETS_PER_LABEL if recipe.has_whitened_steps else TARGETS_PER_LABEL
        wanted = per_label * len(rows.labels) / recipe.agents
        if rows.metric == "json" and not recipe.tasks.thinking:
            wanted = JSON_EPOCHS * max(
                size * targets / count_targets(recipe, n) for n, size in enumerate(count_rows(recipe))
            )
        needed = max(needed, min(LARGE_STEPS, math.ceil(wanted / targets)))
    return math.ceil(needed / steps) if steps else 1


def count_rows(recipe: Recipe) -> list[int]:
    """Return the number of training rows of each agent, including unlabelled ones under `votes` self-play."""
    if recipe.privacy.epsilon:  # a step draws whole units, whose real number is private
        return [recipe.privacy.units] * recipe.agents
    skills = [build_row_skill(recipe, recipe.tasks.rows[0], agent) for agent in range(recipe.agents)]
    votes = recipe.selfplay.name == "votes"
    return [len(skill.own_rows) + (skill.count_unlabelled() if votes else 0) for skill in skills]


def count_draws(recipe: Recipe, agent: int | None = None) -> int:
    """Return the supervised rows, or else the prompts, of an agent's round; by default, of an average agent's."""
    learner = recipe.learner
    targets = getattr(learner, "supervised", 0) if agent is None else count_targets(recipe, agent)
    return learner.steps * (targets or learner.prompts)


def count_epoch_rounds(recipe: Recipe, sizes: Sequence[int]) -> float:
    """Return the rounds after which every agent has gone through its number of rows."""
    if not count_draws(recipe):
        return 1
    return max(size / count_draws(recipe, agent) for agent, size in enumerate(sizes))


def _choose_interval(rounds: int, durations: Durations) -> int:
    """Return the rounds between validations, so that they cost at most `VALIDATION_SHARE` of the training time.

    The bounds of about `MIN_VALIDATIONS` and `MAX_VALIDATIONS` per run take precedence.
    """
    affordable = math.ceil(durations.validation / (VALIDATION_SHARE * durations.round))
    return max(1, min(affordable, rounds // MIN_VALIDATIONS), rounds // MAX_VALIDATIONS)
