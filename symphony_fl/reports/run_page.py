"""One run as an HTML page: its results, plots, sample completions, and the settings to reproduce it."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from matplotlib.figure import Figure

from symphony_fl.config.options import Recipe
from symphony_fl.metrics.history import History
from symphony_fl.reports.drawing import styled, to_svg
from symphony_fl.reports.pages import render
from symphony_fl.reports.plots import run_figures, skills_by_round
from symphony_fl.reports.tables import summary
from symphony_fl.storage.folders import ORIGIN, home_folder
from symphony_fl.storage.verdicts import read_verdicts
from symphony_fl.storage.versions import read_result
from symphony_fl.tracking.tracker import flat_items

PROMPT = 300  # characters of a prompt that are shown, its end: examples come first


@dataclass(frozen=True)
class Shown:
    """A task, its right answer, and two completions, each with its reward from 0 to 1."""

    prompt: str
    answer: str
    base: tuple[str, float]
    agent: tuple[str, float]


def write_run_page(
    folder: Path, recipe: Recipe, agent: int, samples: Mapping[str, Sequence[Shown]], out: Path
) -> Path:
    """Write the page of the finished run in `folder`. `samples` holds the completions of `agent`, by skill."""
    result = read_result(folder)
    origin = folder / ORIGIN
    history = History(folder / "history.jsonl")
    plotters: dict[str, Callable[[], Figure]] = {
        **run_figures(history, recipe),
        "skills_by_round": partial(skills_by_round, history, recipe.tasks.skills),
    }
    plots = {name: to_svg(styled(draw), name, name.replace("_", " ")) for name, draw in plotters.items()}
    values = {
        "recipe": recipe,
        "name": folder.name,
        "summary": summary(result),
        "plots": plots,
        "agent": agent,
        "samples": samples,
        "verdicts": read_verdicts(home_folder(folder, agent)),
        "characters": PROMPT,
        "origin": json.loads(origin.read_text(encoding="utf-8")) if origin.is_file() else {},
        "settings": flat_items(recipe.model_dump()),
    }
    out.write_text(render("run.html", values), encoding="utf-8")
    return out
