"""Two runs side by side: differing settings, results, and the held-out tasks that only one of them solves."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from textwrap import shorten
from typing import Any

from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.metrics.history import History, mcnemar
from symphony_fl.reports.tables import Table
from symphony_fl.storage.folders import ORIGIN, named_run, symphony_folder
from symphony_fl.storage.versions import check_run_versions
from symphony_fl.tracking.tracker import flat_items

FIGURES = {
    "accuracy_before": ("accuracy before", ".3f"),
    "accuracy_after": ("accuracy after", ".3f"),
    "accuracy_min_agent": ("lowest agent", ".3f"),
    "bytes_sent_per_agent": ("bytes sent per agent", ",.0f"),
    "bytes_received_per_agent": ("bytes received per agent", ",.0f"),
    "rounds": ("rounds", ".0f"),
}
"""Keys of a history's summary, with their display names and formats."""

WORDS = ("description", "command", "user")
"""Keys that differ between any two runs and add nothing to the settings."""
LONGEST = 50  # characters of a value


@dataclass(frozen=True)
class Compared:
    """A run's recipe and its results so far."""

    folder: Path
    recipe: Recipe
    history: History
    figures: Mapping[str, Any]
    origin: Mapping[str, str]


def read_run(named: str) -> Compared:
    """Read a run from a directory, or by name under the Symphony folder. Raises RecipeError."""
    for folder in (named_run(named), symphony_folder() / "runs" / named):
        if (folder / "recipe.json").is_file() and (folder / "history.jsonl").is_file():
            check_run_versions(folder)
            recipe = load_recipe(str(folder / "recipe.json"))
            history = History(folder / "history.jsonl")
            origin = folder / ORIGIN
            provenance = json.loads(origin.read_text(encoding="utf-8")) if origin.is_file() else {}
            return Compared(folder.resolve(), recipe, history, history.summary(recipe.agents), provenance)
    raise RecipeError(f"{named}: no started run found (recipe.json or history.jsonl is missing)")


def difference(one: Compared, other: Compared) -> list[Table]:
    """Return tables of the two runs' differing settings and of their metrics."""
    return [_compare_settings(one, other), _compare_metrics(one, other)]


def _compare_settings(one: Compared, other: Compared) -> Table:
    """Tabulate the recipe and provenance values that differ between two runs, except those in `WORDS`."""
    values = [flat_items(run.recipe.model_dump()) | dict(run.origin) for run in (one, other)]
    keys = dict.fromkeys(key for settings in values for key in settings)
    rows = [
        (key, *(shorten(str(settings.get(key, "-")), LONGEST, placeholder=" …") for settings in values))
        for key in keys
        if key not in WORDS and values[0].get(key) != values[1].get(key)
    ]
    head = ("setting", one.folder.name, other.folder.name)
    return Table("settings", "", head, tuple(rows) or (("no differences", "", ""),))


def _compare_metrics(one: Compared, other: Compared) -> Table:
    """Tabulate both runs' summary metrics and common skills' accuracies, with the second minus the first."""
    rows = []
    for key, (name, form) in FIGURES.items():
        rows.append(_format_row(name, one.figures[key], other.figures[key], form))
    rewards = one.figures.get("reward_after"), other.figures.get("reward_after")
    if rewards != (None, None):
        rows.append(_format_row("held-out reward", *rewards, ".3f"))
    skills = [run.recipe.tasks.skills for run in (one, other)]
    for skill in [skill for skill in skills[0] if skill in skills[1]]:
        first, second = (_get_last_value(run.history, f"accuracy/{skill}") for run in (one, other))
        rows.append(_format_row(f"accuracy, {skill}", first, second, ".3f"))
    head = ("metric", one.folder.name, other.folder.name, "difference")
    return Table("figures", "", head, tuple(rows), _describe_paired_outcomes(one, other))


def _format_row(name: str, first: float | None, second: float | None, form: str) -> tuple[str, str, str, str]:
    """Return the cells (name, first, second, second - first) in the format spec `form`, with "-" for None."""

    def word(value: float | None, form: str) -> str:
        """Format `value` with the format spec `form`, or return "-" for None."""
        return "-" if value is None else format(value, form)

    change = None if first is None or second is None else second - first
    return name, word(first, form), word(second, form), word(change, "+" + form)


def _get_last_value(history: History, metric: str) -> float | None:
    """Return a metric's mean over agents at the last evaluation that has it, or None."""
    return next(reversed(history.mean("evaluate", metric).values()), None)


def _describe_paired_outcomes(one: Compared, other: Compared) -> str:
    """Return a sentence that counts the held-out answers that only one of the two runs gets right.

    Pairing by agent and task says more than two means. The result is empty if the runs' tasks may differ.
    """
    solved = [_get_final_outcomes(run.history) for run in (one, other)]
    both = sorted(solved[0].keys() & solved[1].keys())
    if _identify_held_out(one.recipe) != _identify_held_out(other.recipe) or not both:
        return ""
    if any(len(solved[0][agent]) != len(solved[1][agent]) for agent in both):
        return ""
    if any(not (rows.source or rows.files) for rows in one.recipe.tasks.rows):
        return ""  # devices chose the rows, which may differ between the runs
    counts = mcnemar(*("".join(answers[agent] for agent in both) for answers in solved))
    return (
        f"Of the same {sum(len(solved[0][agent]) for agent in both)} held-out answers, "
        f"{counts['gained']:.0f} are correct only in the second run and {counts['lost']:.0f} only in the "
        "first."
    )


def _identify_held_out(recipe: Recipe) -> tuple[object, ...]:
    """Return the settings that determine the held-out tasks."""
    tasks = recipe.tasks
    data = [
        (rows.test, rows.test_split, rows.config)
        if rows.test
        else (
            rows.source,
            rows.files,
            rows.split,
            rows.config,
            rows.prompt,
            rows.template,
            (rows.kind, rows.documents, rows.passage_words),
            rows.questions,
            rows.shapes,
        )
        for rows in tasks.rows
    ]
    whole = set(tasks.skills) == {rows.name for rows in tasks.rows if rows.test}
    return (
        tasks.skills,
        [*tasks.sources, *tasks.tests],
        data,
        None if whole else (tasks.held_out, tasks.held_out_seed),
    )


def _get_final_outcomes(history: History) -> dict[int, str]:
    """Return each agent's outcomes at the last evaluation, a 1 or a 0 per held-out task."""
    last = max(history.rounds("evaluate"), default=-1)
    return {
        event.agent: event.solved
        for event in history.events("evaluate")
        if event.round == last and event.solved
    }
