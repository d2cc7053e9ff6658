"""Accuracy against bytes: the same work under many settings of the exchange, and which settings no other beats.

A point of the frontier is a recipe with overrides; each is run with several seeds through Flower, its bytes counted on
the wire. Rows that are already in the results file are not run again.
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
from symphony_fl.metrics.statistics import INTERVAL, Estimate, estimate, paired, worded
from symphony_fl.reports.drawing import GREY, INK, logarithmic, new_figure, save
from symphony_fl.reports.fairness import describe_unequal_work, format_busiest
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
    """A point's means over seeds, with 95 % intervals. `ratio` is the baseline's bytes over the point's, sent and
    received together; `difference` its accuracy less that of the first point asked for, over the seeds that both have.
    """

    point: str
    seeds: int
    accuracy: Estimate
    difference: Estimate | None
    kilobytes: float
    ratio: float | None
    best: bool
    runs: tuple[Mapping[str, Any], ...] = ()


def point_recipe(point: str, seed: int) -> Recipe:
    """The checked recipe of a point, such as "default exchange.selection.density=0.1"; raises RecipeError."""
    name, *overrides = point.split()
    return check_recipe(load_recipe(name, [*overrides, f"seed={seed}"]))


def wanted(points: Sequence[str], seeds: Sequence[int]) -> list[tuple[str, Recipe]]:
    """(point, recipe) of all that is asked for, the first seed of every point first; raises RecipeError."""
    return [(point, point_recipe(point, seed)) for seed in seeds for point in points]


def finished(
    wanted: Sequence[tuple[str, Recipe]], rows: Sequence[Mapping[str, Any]]
) -> list[Mapping[str, Any]]:
    """The rows of completed runs of what is wanted. A run of an earlier version of a recipe has another digest."""
    found = {(row["point"], row["recipe_digest"]): row for row in rows if row["status"] == "completed"}
    keys = [(point, recipe.digest) for point, recipe in wanted]
    return [found[key] for key in keys if key in found]


def still_to_run(
    wanted: Sequence[tuple[str, Recipe]], rows: Sequence[Mapping[str, Any]]
) -> list[tuple[str, Recipe]]:
    """What has no completed run yet."""
    had = {(row["point"], row["recipe_digest"]) for row in finished(wanted, rows)}
    return [(point, recipe) for point, recipe in wanted if (point, recipe.digest) not in had]


def figures(rows: Sequence[Mapping[str, Any]], first: str = "") -> list[Figures]:
    """Means of completed rows by point, fewest bytes first; `best` where nothing has fewer bytes and more accuracy.

    ``first`` is the point that the others are compared with, if any.
    """
    totals = {point: _kilobytes(rows, point) for point in dict.fromkeys(row["point"] for row in rows)}
    means = {point: mean(_by_seed(rows, point).values()) for point in totals}
    base = totals.get(BASELINE)
    first_seeds = _by_seed(rows, first)
    return [
        Figures(
            point=point,
            seeds=len(_by_seed(rows, point)),
            accuracy=_accuracy(rows, point),
            difference=None if point == first else paired(_by_seed(rows, point), first_seeds),
            kilobytes=totals[point],
            ratio=base / totals[point] if base and totals[point] else None,
            best=not any(totals[other] <= totals[point] and means[other] > means[point] for other in totals),
            runs=tuple(row for row in rows if row["point"] == point),
        )
        for point in sorted(totals, key=lambda name: totals[name])
    ]


def frontier_table(found: Sequence[Figures]) -> str:
    """Markdown; a star marks the points that no other beats in both."""
    head = (
        "",
        "recipe and overrides",
        "seeds",
        "accuracy",
        "vs. the first point",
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
            worded(item.difference, "+.3f"),
            f"{item.kilobytes:,.1f}",
            "-" if item.ratio is None else f"{item.ratio:.1f}x",
            format_busiest(item.runs),
        )
        for item in found
    )
    note = (
        f"± is the {INTERVAL} over seeds; differences are paired by seed."
        if any(item.seeds > 1 for item in found)
        else "A single seed gives no confidence interval."
    )
    warnings = describe_unequal_work({f"`{item.point}`": item.runs for item in found})
    return Table("frontier", "", head, rows, " ".join([note, *warnings])).markdown()


def plot_frontier(found: Sequence[Figures], path: Path) -> Path:
    """Accuracy over bytes on a logarithmic scale, the frontier drawn through."""
    return save(lambda: _figure(found), path)


def _figure(found: Sequence[Figures]) -> Figure:
    """Points have numbers, which the legend explains: there are more of them than colours that can be told apart."""
    figure = new_figure(10, 5.5 + 0.1 * len(found))
    axes = figure.add_subplot()
    for number, item in enumerate(found, start=1):
        label = f"{number}  {item.point}"
        if not item.kilobytes:
            axes.axhline(item.accuracy.mean, linestyle=":", color=GREY, label=label)
            continue
        place = (item.kilobytes, item.accuracy.mean)
        axes.errorbar(*place, yerr=item.accuracy.half, marker="o", capsize=2, linestyle="", label=label)
        axes.annotate(str(number), place, xytext=(5, 5), textcoords="offset points", fontsize=9)
    best = [item for item in found if item.best and item.kilobytes]
    points = [item.kilobytes for item in best], [item.accuracy.mean for item in best]
    axes.plot(*points, "-", color=INK, linewidth=0.8, label="Pareto frontier")
    bars = f"; bars: {INTERVAL} over seeds" if any(item.seeds > 1 for item in found) else ""
    axes.set(title=f"Accuracy vs. communication{bars}", ylabel="held-out accuracy, all skills")
    if any(item.kilobytes for item in found):  # else there is nothing on the scale
        logarithmic(axes, "kB per agent, sent + received")
    figure.legend(fontsize="x-small", loc="outside lower center", ncols=2)
    return figure


def _by_seed(rows: Sequence[Mapping[str, Any]], point: str) -> dict[int, float]:
    return {row["seed"]: row["accuracy_after"] for row in rows if row["point"] == point}


def _accuracy(rows: Sequence[Mapping[str, Any]], point: str) -> Estimate:
    found = estimate(_by_seed(rows, point).values())
    assert found is not None, "a point has at least one row"
    return found


def _kilobytes(rows: Sequence[Mapping[str, Any]], point: str) -> float:
    both = [
        row["bytes_sent_per_agent"] + row["bytes_received_per_agent"] for row in rows if row["point"] == point
    ]
    return float(mean(both)) / 1000
