"""The arguments of `symphony train --epsilon`, and the plan's lines on privacy."""

from __future__ import annotations

from pathlib import Path
from statistics import fmean

from symphony_fl.build.privacy import compute_rate
from symphony_fl.build.sources import get_source
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import LocalRecipeError
from symphony_fl.training.length import count_draws, count_rows

CANARIES = 64
FEW_UNITS = 300
UNEVEN_RATIO = 1.2  # between the row counts of two agents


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


def describe_privacy(recipe: Recipe, *, on_devices: bool) -> list[str]:
    """Return the plan's lines on the guarantee and its limits, or on the lack of one."""
    options = recipe.privacy
    rows = recipe.tasks.rows[0]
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
        epochs = [recipe.rounds * count_draws(recipe, agent) / size for agent, size in enumerate(sizes)]
        most = max(epochs)
        least = min(epochs)
        exposure = f"the rows, each seen about {draws / fmean(sizes):.1f} times"
        if on_devices:
            exposure += " in a file of this size, and more often in a smaller one"
        elif most > UNEVEN_RATIO * least:
            agent = epochs.index(most)
            smallest = Path(rows.files[agent]).name if rows.files else f"agent {agent}"
            exposure = f"the rows, each seen {least:.1f} to {most:.1f} times, most often those of {smallest}"
            if not getattr(recipe.learner, "weights", ()):
                notes.append(
                    "note: all agents take the same steps and have equal weights, whatever their row counts"
                )
    readers = "users of the adapter" if recipe.strategy.name == "isolated" else "peers"
    return [f"{'privacy':<10} none: {readers} can learn {exposure}; see docs/privacy.md", *notes]
