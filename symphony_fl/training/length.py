"""The number of rounds of a `train` run, from its data and its time limit."""

from __future__ import annotations

import math
from bisect import bisect_right
from dataclasses import dataclass
from typing import TYPE_CHECKING

from symphony_fl.build.components import build_row_skill
from symphony_fl.config.options import Recipe
from symphony_fl.launch.progress import counted, duration

if TYPE_CHECKING:
    from symphony_fl.training.duration import Durations

DEFAULT_MINUTES = 25.0
PLANNED_SHARE = (
    0.8  # of a time limit; the rest absorbs errors of the estimate, so that a rate schedule completes
)
MIN_ROUNDS = 14  # of a default run; one epoch of a small file is too few steps
DATABASE_ROUNDS = 100  # if the time allows; generated questions have no epoch
VALIDATION_SHARE = 0.15  # of the training time, at most
MIN_VALIDATIONS = 4  # after the start, if there are that many rounds
MAX_VALIDATIONS = 50


@dataclass(frozen=True)
class RunLength:
    """The rounds of a run, their validation interval, its time limit (0: none), and a note about their choice."""

    rounds: int
    validate_every: int
    minutes: float
    note: str


def choose_length(
    recipe: Recipe, durations: Durations, *, rounds: int | None, epochs: float | None, minutes: float | None
) -> RunLength:
    """Choose the rounds, validation interval and time limit: `rounds` if given, else `epochs` cut to fit `minutes`.

    With neither rounds nor epochs, the aim is one epoch (`DATABASE_ROUNDS` for a database) but at least `MIN_ROUNDS`,
    and the time is capped even if `minutes` is None.
    """
    draws = _count_draws(recipe)
    per_epoch = max(_count_rows(recipe)) / draws if draws else 1
    wanted, note = rounds or math.ceil((epochs or 1) * per_epoch), ""
    is_default = rounds is None and epochs is None
    if is_default and recipe.tasks.rows[0].is_database:
        wanted = DATABASE_ROUNDS
    if is_default and wanted < MIN_ROUNDS:
        wanted = MIN_ROUNDS
        note = f"one epoch is too short, so the run has {MIN_ROUNDS} rounds; --epochs sets another length"
    cap = minutes or (DEFAULT_MINUTES if is_default else 0.0)

    def estimate(count: int) -> float:
        """Return the estimated seconds of a run of `count` rounds, including its validations."""
        return durations.estimate_total(count, _choose_interval(count, durations))

    fitting = bisect_right(range(1, wanted + 1), 60 * PLANNED_SHARE * (cap or math.inf), key=estimate)
    chosen = rounds or max(fitting, 1)
    if chosen < wanted:
        limit = f"--minutes {minutes:g}" if minutes else f"the default cap of {cap:g} minutes"
        fix = "raise --minutes" if minutes else "set --minutes or --epochs for a longer run"
        note = f"{limit} applies: {counted(wanted, 'round')} would take about {duration(estimate(wanted))}; {fix}"
    return RunLength(chosen, _choose_interval(chosen, durations), cap, note)


def has_enough_rounds(recipe: Recipe, durations: Durations, minutes: float | None) -> bool:
    """Return whether both one epoch and the time limit cover `MIN_ROUNDS` rounds of the recipe's batch size."""
    has_rows = recipe.tasks.rows[0].is_database or max(_count_rows(recipe)) >= MIN_ROUNDS * _count_draws(
        recipe
    )
    seconds = durations.estimate_total(MIN_ROUNDS, _choose_interval(MIN_ROUNDS, durations))
    return has_rows and seconds <= 60 * PLANNED_SHARE * (minutes or DEFAULT_MINUTES)


def describe_length(recipe: Recipe, durations: Durations, *, is_sample: bool = False) -> str:
    """Return a line with the rounds, the share of the training rows that they use, and the estimated time.

    With `is_sample`, the data is only a sample of the devices', so rows per device replace the share.
    """
    if recipe.open_ended:
        return f"open-ended, about {duration(durations.round)} per round"
    sizes, draws = _count_rows(recipe), recipe.rounds * _count_draws(recipe)
    total = duration(durations.estimate_total(recipe.rounds, recipe.tasks.validate_every))
    total += f", at most {recipe.limits.minutes:g} min" if recipe.limits.minutes else ""
    if recipe.tasks.rows[0].is_database:
        return f"{counted(recipe.rounds, 'round')} on {draws:,} questions per agent, an estimated {total}"
    if is_sample:
        return f"{counted(recipe.rounds, 'round')} on {draws:,} rows per device, on this hardware an estimated {total}"
    if recipe.tasks.order == "shuffled":
        seen, qualifier = sum(min(size, draws) for size in sizes), ""
    else:  # with replacement
        seen, qualifier = round(sum(size * -math.expm1(-draws / size) for size in sizes)), "about "
    share = f"{seen / sum(sizes):.0%}" if seen >= sum(sizes) / 10 else f"{seen / sum(sizes):.1%}"
    epochs = f", {draws * len(sizes) / sum(sizes):.1f} epochs" if draws >= min(sizes) else ""
    return (
        f"{counted(recipe.rounds, 'round')} on {qualifier}{share} of the training rows ({seen:,} of {sum(sizes):,}"
        f"{epochs}), an estimated {total}"
    )


def _count_rows(recipe: Recipe) -> list[int]:
    """Return the number of training rows of each agent, including unlabelled ones under `votes` self-play."""
    skills = [build_row_skill(recipe, recipe.tasks.rows[0], agent) for agent in range(recipe.agents)]
    votes = recipe.selfplay.name == "votes"
    return [len(skill.own_rows) + (skill.count_unlabelled() if votes else 0) for skill in skills]


def _count_draws(recipe: Recipe) -> int:
    """Return the rows that an agent consumes per round: steps times its supervised rows, or else times its prompts."""
    learner = recipe.learner
    return learner.steps * (getattr(learner, "supervised", 0) or learner.prompts)


def _choose_interval(rounds: int, durations: Durations) -> int:
    """Return the rounds between validations, so that they cost at most `VALIDATION_SHARE` of the training time.

    The bounds of about `MIN_VALIDATIONS` and `MAX_VALIDATIONS` per run take precedence.
    """
    affordable = math.ceil(durations.validation / (VALIDATION_SHARE * durations.round))
    return max(1, min(affordable, rounds // MIN_VALIDATIONS), rounds // MAX_VALIDATIONS)
