"""One run as an HTML page: its results, plots, sample completions, and the settings to reproduce it."""

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from matplotlib.figure import Figure

from symphony_fl.config.options import Recipe
from symphony_fl.metrics.baselines import describe_baselines
from symphony_fl.metrics.history import History
from symphony_fl.metrics.regressions import describe_regressions
from symphony_fl.reports.drawing import styled, to_svg
from symphony_fl.reports.pages import render
from symphony_fl.reports.plots import plot_learning_curves, run_figures, skills_by_round
from symphony_fl.reports.tables import qualify_start, summary
from symphony_fl.storage.folders import ORIGIN, home_folder
from symphony_fl.storage.verdicts import read_round_samples, read_verdicts
from symphony_fl.storage.versions import read_result
from symphony_fl.tracking.tracker import flat_items

PROMPT = 300  # characters of a prompt that are shown, its end: examples come first
MAX_MATRIX_LABELS = MAX_PAIRS = 20  # more labels get a list of the most frequent confusions


@dataclass(frozen=True)
class Shown:
    """A task, its right answer, and two completions, each with its reward from 0 to 1."""

    prompt: str
    answer: str
    base: tuple[str, float]
    agent: tuple[str, float]


@dataclass(frozen=True)
class Errors:
    """A classifier's results on held-out rows.

    Attributes
    ----------
    confusions : rows by gold and predicted label; an empty prediction stands for any other text
    examples : location, input, gold answer and completion of some wrong rows
    """

    confusions: Mapping[tuple[str, str], int]
    examples: Sequence[tuple[str, str, str, str]]


def write_run_page(
    folder: Path,
    recipe: Recipe,
    agent: int,
    samples: Mapping[str, Sequence[Shown]],
    out: Path,
    errors: Errors | None = None,
) -> Path:
    """Write the HTML page of the finished run in `folder` to `out`, and return `out`.

    `samples` holds the completions of `agent` by skill, and `errors` a classifier's confusions and wrong rows.
    """
    result = read_result(folder)
    origin = folder / ORIGIN
    history = History(folder / "history.jsonl")
    plotters: dict[str, Callable[[], Figure]] = {}
    is_scored = result["accuracy_after"] is not None
    if is_scored:
        plotters |= run_figures(history, recipe)
        plotters["skills_by_round"] = partial(skills_by_round, history, recipe.tasks.skills)
    plots = {name: to_svg(styled(draw), name, name.replace("_", " ")) for name, draw in plotters.items()}
    values = {
        "recipe": recipe,
        "name": folder.name,
        "summary": summary(result),
        "warnings": describe_regressions(result),
        "baselines": describe_baselines(result),
        "headline": _describe_change(result) if recipe.tasks.rows and is_scored else None,
        "curves": is_scored
        and recipe.tasks.rows
        and to_svg(
            styled(partial(plot_learning_curves, history, recipe)), "learning_curves", "learning curves"
        ),
        "confusions": errors and _arrange_confusions(errors.confusions),
        "wrong": errors.examples if errors else (),
        "plots": plots,
        "agent": agent,
        "samples": samples,
        "verdicts": read_verdicts(home_folder(folder, agent)),
        "round_samples": read_round_samples(home_folder(folder, agent)),
        "fields": _compare_fields(result, history),
        "scope": result.get("scope", ""),
        "characters": PROMPT,
        "origin": json.loads(origin.read_text(encoding="utf-8")) if origin.is_file() else {},
        "settings": flat_items(recipe.model_dump()),
    }
    out.write_text(render("run.html", values), encoding="utf-8")
    return out


def _compare_fields(result: Mapping[str, Any], history: History) -> list[tuple[str, float, float]]:
    """Return each field's or tool's name with its scores before and after training, the weakest first."""
    rows = [
        (name, history.mean("evaluate", f"accuracy_field/{name}", 0).get(0, 0.0), after)
        for name, after in result.get("fields", {}).items()
    ]
    return sorted(rows, key=lambda row: row[2])


def _describe_change(result: Mapping[str, Any]) -> dict[str, Any]:
    """Return the page's headline: the measure's name, its formatted values before and after, and the row count.

    The measure is accuracy, or reward without gold answers. The count is the largest of any agent's held-out rows.
    """
    measure = "accuracy" if result.get("has_answers", True) else "reward"
    scores = {moment: result.get(f"{measure}_{moment}") for moment in ("before", "after")}
    counts = [sum(skills.values()) for skills in result.get("held_out", {}).values()]
    return {"measure": measure, "rows": max(counts, default=0), "remark": qualify_start(result)} | {
        moment: "-" if score is None else f"{score:.3f}" for moment, score in scores.items()
    }


def _arrange_confusions(confusions: Mapping[tuple[str, str], int]) -> dict[str, Any]:
    """Arrange counts by (gold, predicted) label for the template: total, columns, matrix and most frequent errors.

    The matrix is empty beyond `MAX_MATRIX_LABELS` labels.
    """
    gold = sorted({label for label, _ in confusions})
    others = {label for _, label in confusions} - set(gold)
    columns = [*gold, *sorted(others, key=lambda label: (not label, label))]
    wrong = Counter({pair: count for pair, count in confusions.items() if pair[0] != pair[1]})
    matrix = {label: [confusions.get((label, column), 0) for column in columns] for label in gold}
    return {
        "rows": sum(confusions.values()),
        "columns": columns,
        "matrix": matrix if len(columns) - ("" in others) <= MAX_MATRIX_LABELS else {},
        "pairs": wrong.most_common(MAX_PAIRS),
    }
