"""`symphony timing`: when a run would have reached an accuracy, on its recipe's devices and on given links."""

from __future__ import annotations

import math
from collections.abc import Sequence
from pathlib import Path

from tabulate import tabulate

from symphony_fl.cli.arguments import write_result
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.metrics.history import History
from symphony_fl.simulation.device_profiles import Fleet, recipe_fleet
from symphony_fl.storage.folders import named_run
from symphony_fl.storage.versions import check_run_versions

Row = dict[str, float | str | None]


def print_timing(
    folders: Sequence[str], accuracy: float, megabits: Sequence[float], json_file: str | None
) -> int:
    """Print the simulated time that each finished run needs to reach `accuracy`, per link speed in Mbit/s.

    Writes the rows to `json_file`, and returns the exit status 0.
    """
    rows: list[Row] = []
    for folder in folders:
        recipe, history = _read_run(named_run(folder))
        rows += timing_rows(history, recipe, accuracy, megabits, Path(folder).name)
    print(timing_table(rows, accuracy))
    write_result(json_file, {"rows": rows})
    return 0


def timing_rows(
    history: History, recipe: Recipe, accuracy: float, megabits: Sequence[float], name: str
) -> list[Row]:
    """Return one row per link speed in Mbit/s, with the simulated seconds to reach `accuracy` and of the whole run.

    `name` labels the run. Without `megabits`, the recipe's own links are used. A run without a round barrier has a row
    only for the links that it ran with.

    Raises
    ------
    RecipeError
        The run cannot be timed on any of the links.
    """
    from symphony_fl.simulation.round_time import (  # loads networkx
        TimeError,
        evaluated_seconds,
        time_to_accuracy,
    )

    recipe_devices = recipe_fleet(recipe)
    fleets: list[Fleet] = [recipe_devices.connected(speed) for speed in megabits] or [recipe_devices]
    rows: list[Row] = []
    problem = ""
    for fleet in fleets:
        try:
            seconds = evaluated_seconds(history, recipe, fleet)
        except TimeError as error:
            problem = str(error)
            continue
        reached = time_to_accuracy(history, accuracy, recipe, fleet)
        reports = history.mean("evaluate", "accuracy/mean")
        rows.append(
            {
                "run": name,
                "strategy": recipe.strategy.name,
                "mbit": _format_links(fleet),
                "seconds_to_accuracy": reached,
                "seconds": seconds[max(seconds)] if seconds else None,
                "accuracy_after": reports[max(reports)] if reports else None,
            }
        )
    if not rows:
        raise RecipeError(f"{name}: {problem}")
    return rows


def timing_table(rows: Sequence[Row], accuracy: float) -> str:
    """Format the rows for a terminal."""
    head = ("run", "strategy", "Mbit/s", f"s to {accuracy:g}", "total s", "accuracy after")
    lines = [head]
    for row in rows:
        lines.append(
            (
                str(row["run"]),
                str(row["strategy"]),
                str(row["mbit"]),
                _format_number(row["seconds_to_accuracy"], ",.1f", "never"),
                _format_number(row["seconds"], ",.1f", "-"),
                _format_number(row["accuracy_after"], ".3f", "-"),
            )
        )
    return tabulate(lines, tablefmt="plain", disable_numparse=True)


def _read_run(folder: Path) -> tuple[Recipe, History]:
    """Return the recipe and history of the run in `folder`. Raises RecipeError if it has not finished."""
    for name in ("recipe.json", "history.jsonl", "result.json"):
        if not (folder / name).is_file():
            raise RecipeError(f"{folder}: is not a finished run (no {name})")
    check_run_versions(folder)
    return load_recipe(str(folder / "recipe.json")), History(folder / "history.jsonl")


def _format_links(fleet: Fleet) -> str:
    """Format the agents' link speed in Mbit/s: "10", "5/50" for up/down, "no limit", or "mixed" if they differ."""
    links = {(item.up, item.down) for item in fleet.agents}
    if len(links) > 1:
        return "mixed"
    up, down = links.pop()
    if math.isinf(up):
        return "no limit"
    return f"{up:g}" if up == down else f"{up:g}/{down:g}"


def _format_number(value: float | str | None, form: str, missing: str) -> str:
    """Format `value` with the format spec `form`, or return `missing` for None."""
    return missing if value is None else format(value, form)
