"""The Pareto frontier of accuracy against bytes, for the same training under many exchange settings.

A point is a recipe with overrides. Each is run through Flower with several seeds, and its bytes are counted
on the wire. Runs that are already in the results file are skipped.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import mean
from typing import Any

from matplotlib.figure import Figure

from symphony_fl.build.checks import check_recipe
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import load_recipe
from symphony_fl.metrics.statistics import INTERVAL, Estimate, estimate, worded
from symphony_fl.reports.drawing import GREY, INK, logarithmic, new_figure, save
from symphony_fl.reports.fairness import describe_unequal_work, format_busiest
from symphony_fl.reports.pairing import (
    describe_intervals,
    estimate_accuracy_difference,
    find_mismatch,
    format_difference,
    format_loss,
)
from symphony_fl.reports.tables import Table

BASELINE = "fedavg"
"""The point all others are compared with: Flower's FedAvg on the same adapters in float32."""

POINTS: tuple[str, ...] = (
    BASELINE,
    "fedavg rounds=15 learner.steps=8",
    "isolated",
    # rules
    "gossip",
    "gossip exchange.selection=cyclic exchange.selection.density=0.05 exchange.codec=bfloat16",
    "gossip exchange.rule=delta",
    "gossip exchange.rule=delta exchange.rule.scaling=sum exchange.codec=bfloat16",
    "gossip exchange.rule=noloco topology=random_pairs",
    "choco",
    "sparta",
    # bits and density of the shared state
    "given_tasks exchange.selection=dense exchange.codec=int4",
    "given_tasks exchange.selection=dense",
    "given_tasks exchange.selection.density=0.1",
    "given_tasks",
    "given_tasks exchange.selection.density=0.02",
    "given_tasks exchange.codec=int4",
    "epidemic",
    # adapters
    "given_tasks exchange.selection.density=0.1 adapter.rank=4",
    "given_tasks exchange.selection.density=0.2 adapter.rank=2",
    "given_tasks exchange.selection.density=0.1 adapter.kind=lora_fa learner.learning_rate=0.006",
    "given_tasks exchange.selection.density=0.1 adapter.kind=lora_sb adapter.rank=32 learner.learning_rate=0.01",
)
"""Rule x density x bits x adapter on the job of given tasks; every point trains as many steps on as many samples."""


@dataclass(frozen=True)
class Figures:
    """A point's means over seeds, with 95 % intervals.

    `ratio` is FedAvg's bytes divided by the point's, counting both directions. `difference` is its accuracy minus
    that of the first requested point, over their shared seeds. `loss` is the table's cell for the held-out loss.
    """

    point: str
    seeds: int
    accuracy: Estimate
    difference: Estimate | None
    kilobytes: float
    ratio: float | None
    best: bool
    runs: tuple[Mapping[str, Any], ...] = ()
    loss: str = "-"
    mismatch: str = ""  # "model" or "task" if that differs from the first point's


def point_recipe(point: str, seed: int) -> Recipe:
    """Load and validate a point's recipe, such as "default exchange.selection.density=0.1". Raises RecipeError."""
    name, *overrides = point.split()
    return check_recipe(load_recipe(name, [*overrides, f"seed={seed}"]))


def wanted(points: Sequence[str], seeds: Sequence[int]) -> list[tuple[str, Recipe]]:
    """List (point, validated recipe) for each seed and point, a recipe name with overrides. Raises RecipeError.

    All points of one seed come before the next seed.
    """
    return [(point, point_recipe(point, seed)) for seed in seeds for point in points]


def finished(
    wanted: Sequence[tuple[str, Recipe]], rows: Sequence[Mapping[str, Any]]
) -> list[Mapping[str, Any]]:
    """Return the last completed row of each (label, recipe) in `wanted`, in that order, omitting unfinished runs.

    Matching by digest excludes earlier versions of a recipe.
    """
    completed = {(row["point"], row["recipe_digest"]): row for row in rows if row["status"] == "completed"}
    keys = [(point, recipe.digest) for point, recipe in wanted]
    return [completed[key] for key in keys if key in completed]


def still_to_run(
    wanted: Sequence[tuple[str, Recipe]], rows: Sequence[Mapping[str, Any]]
) -> list[tuple[str, Recipe]]:
    """Return the wanted runs that have not completed."""
    completed = {(row["point"], row["recipe_digest"]) for row in finished(wanted, rows)}
    return [(point, recipe) for point, recipe in wanted if (point, recipe.digest) not in completed]


def figures(rows: Sequence[Mapping[str, Any]], first: str = "") -> list[Figures]:
    """Average completed rows by point (recipe and overrides), fewest bytes first, marking Pareto-optimal ones `best`.

    ``first`` is the point that the others are compared with, if any.
    """
    totals = {point: _average_kilobytes(rows, point) for point in dict.fromkeys(row["point"] for row in rows)}
    means = {point: mean(_get_accuracy_by_seed(rows, point).values()) for point in totals}
    runs = {point: tuple(row for row in rows if row["point"] == point) for point in totals}
    first_runs = runs.get(first, ())
    base = totals[first] if first_runs and first_runs[0].get("strategy") == "fedavg" else totals.get(BASELINE)
    return [
        Figures(
            point=point,
            seeds=len(_get_accuracy_by_seed(rows, point)),
            accuracy=_estimate_accuracy(rows, point),
            difference=None if point == first else estimate_accuracy_difference(runs[point], first_runs),
            kilobytes=totals[point],
            ratio=base / totals[point] if base and totals[point] else None,
            best=not any(totals[other] <= totals[point] and means[other] > means[point] for other in totals),
            runs=runs[point],
            mismatch=find_mismatch([*runs[point], *first_runs]) if first_runs else "",
            loss=format_loss(runs[point], () if point == first else first_runs),
        )
        for point in sorted(totals, key=lambda name: totals[name])
    ]


def frontier_table(found: Sequence[Figures]) -> str:
    """Format the points as a Markdown table, with a star on the Pareto-optimal ones."""
    has_loss = any(item.loss != "-" for item in found)
    head = (
        "",
        "recipe and overrides",
        "seeds",
        "accuracy",
        "vs. the first point",
        *(["held-out loss"] if has_loss else []),
        "kB per agent, sent + received",
        "fewer bytes than FedAvg",
        "kB of the busiest agent",
    )
    rows = tuple(
        (
            "*" if item.best else "",
            f"`{item.point}`",
            str(item.seeds),
            worded(item.accuracy, ".3f"),
            f"other {item.mismatch}" if item.mismatch else format_difference(item.difference),
            *([item.loss] if has_loss else []),
            f"{item.kilobytes:,.1f}",
            "-" if item.ratio is None else f"{item.ratio:.1f}x",
            format_busiest(item.runs),
        )
        for item in found
    )
    note = describe_intervals([item.runs for item in found])
    note = note[0].upper() + note[1:]
    warnings = describe_unequal_work({f"`{item.point}`": item.runs for item in found})
    return Table("frontier", "", head, rows, " ".join([note, *warnings])).markdown()


def plot_frontier(found: Sequence[Figures], path: Path) -> Path:
    """Plot accuracy against bytes on a logarithmic scale, with a line through the Pareto frontier."""
    return save(lambda: _draw_frontier(found), path)


def _draw_frontier(results: Sequence[Figures]) -> Figure:
    """Draw the points with numbers that the legend explains, because there are too many for distinct colours."""
    figure = new_figure(10, 5.5 + 0.1 * len(results))
    axes = figure.add_subplot()
    for rank, item in enumerate(results, start=1):
        label = f"{rank}  {item.point}"
        if not item.kilobytes:
            axes.axhline(item.accuracy.mean, linestyle=":", color=GREY, label=label)
            continue
        position = (item.kilobytes, item.accuracy.mean)
        axes.errorbar(*position, yerr=item.accuracy.half, marker="o", capsize=2, linestyle="", label=label)
        axes.annotate(str(rank), position, xytext=(5, 5), textcoords="offset points", fontsize=9)
    best = [item for item in results if item.best and item.kilobytes]
    points = [item.kilobytes for item in best], [item.accuracy.mean for item in best]
    axes.plot(*points, "-", color=INK, linewidth=0.8, label="Pareto frontier")
    bars = f"; bars: {INTERVAL} over seeds" if any(item.seeds > 1 for item in results) else ""
    axes.set(title=f"Accuracy vs. communication{bars}", ylabel="held-out accuracy, all skills")
    if any(item.kilobytes for item in results):  # a logarithmic axis needs a positive value
        logarithmic(axes, "kB per agent, sent + received")
    figure.legend(fontsize="x-small", loc="outside lower center", ncols=2)
    return figure


def _get_accuracy_by_seed(rows: Sequence[Mapping[str, Any]], point: str) -> dict[int, float]:
    """Return the final accuracy by seed of the runs of `point`, a recipe name with its overrides."""
    return {row["seed"]: row["accuracy_after"] for row in rows if row["point"] == point}


def _estimate_accuracy(rows: Sequence[Mapping[str, Any]], point: str) -> Estimate:
    """Return the mean final accuracy of `point` over its seeds, with a confidence interval. It must have a row."""
    accuracy = estimate(_get_accuracy_by_seed(rows, point).values())
    assert accuracy is not None, "a point has at least one row"
    return accuracy


def _average_kilobytes(rows: Sequence[Mapping[str, Any]], point: str) -> float:
    """Return the kB that an agent sent and received in a point's runs, averaged over agents and seeds."""
    totals = [
        row["bytes_sent_per_agent"] + row["bytes_received_per_agent"] for row in rows if row["point"] == point
    ]
    return float(mean(totals)) / 1000
