"""An experiment's runs from a tracking store, as one shareable file with a table, plots and a list of runs.

Runs that differ in their seed only are one line: their mean, in a band that is its 95 % confidence interval.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import partial
from operator import attrgetter
from pathlib import Path
from typing import Any

from matplotlib.axes import Axes
from matplotlib.figure import Figure

from symphony_fl.metrics.history import History
from symphony_fl.metrics.statistics import INTERVAL, estimate
from symphony_fl.reports.drawing import (
    COLORS,
    band_entry,
    grid_of,
    legend,
    logarithmic,
    mean_band,
    new_figure,
    save,
    skill_panels,
    styled,
    to_svg,
    whole_rounds,
    zoom,
)
from symphony_fl.reports.pages import render
from symphony_fl.reports.tables import Table, comparison
from symphony_fl.storage.outputs import list_plot_files
from symphony_fl.tracking.mlflow_runs import metric_series
from symphony_fl.tracking.runs import SKILL

Row = Mapping[str, Any]
Series = Mapping[int, float]
STYLES = ("-", "--", ":", "-.")
LINE = 0.15  # inches that a label takes in the legend


@dataclass(frozen=True)
class Curve:
    """A run's course: round -> mean held-out accuracy, kB sent per agent so far, mean reward; and accuracy by skill.

    Runs that differ in their seed only have the same `label`.
    """

    label: str
    status: str
    accuracy: Series
    kilobytes: Series
    reward: Series
    skills: Mapping[str, Series]
    seconds: Series = field(default_factory=dict)  # of training so far, by the slowest agent of each round


def read_curve(label: str, history: History, agents: int) -> Curve:
    """Return a completed run's accuracy, traffic and training time from its history."""
    accuracy = history.mean("evaluate", "accuracy/mean")
    kilobytes = {
        round: sum(history.total("bytes/sent", round).values()) / agents / 1000 for round in accuracy
    }
    seconds = {0: 0.0}
    total = 0.0
    for round in history.rounds("train"):
        total += max(event.metrics.get("seconds/learn", 0.0) for event in history.events("train", round))
        seconds[round] = total
    return Curve(label, "completed", accuracy, kilobytes, {}, {}, seconds)


def render_comparison(title: str, table: Table, remarks: Sequence[str], drawn: Sequence[Curve]) -> str:
    """Return a self-contained page with the table, the curves of accuracy against cost, and remarks."""
    svg = to_svg(styled(partial(_plot_costs, drawn)), "costs", "accuracy against bytes and against time")
    return render("comparison.html", {"title": title, "table": table, "svg": svg, "remarks": remarks})


def _plot_costs(drawn: Sequence[Curve]) -> Figure:
    """Plot accuracy against bytes and against training time, side by side."""
    lines = _group_curves(drawn)
    figure = new_figure(7, 3.2)
    by_bytes, by_time = figure.subplots(1, 2, sharey=True)
    by_bytes.set_ylabel("held-out accuracy")
    zoom(by_bytes, [value for curve in drawn for value in curve.accuracy.values()])
    logarithmic(by_bytes, "kB sent per agent (dashed: none)")
    _draw(by_bytes, lines, attrgetter("accuracy"), attrgetter("kilobytes"))
    by_time.set_xlabel("seconds of training per agent")
    _draw(by_time, lines, attrgetter("accuracy"), attrgetter("seconds"))
    legend(figure, 5)
    return figure


def curves(uri: str, rows: Sequence[Row]) -> list[Curve]:
    """Fetch one `Curve` per run in `rows` from the tracking store at `uri`.

    Raises
    ------
    StoreAway
        The store cannot be read.
    """

    def series(row: Row, name: str) -> Series:
        """Fetch the metric `name` of the run in `row`, by round."""
        return metric_series(uri, row["id"], name)

    return [
        Curve(
            row["recipe"],
            row["status"],
            series(row, "accuracy/mean"),
            {round: size / 1000 for round, size in series(row, "bytes/sent").items()},
            series(row, "reward/local"),
            {skill: series(row, SKILL + skill) for skill in row["skills"]},
        )
        for row in rows
    ]


def list_dashboard_files(path: Path) -> list[Path]:
    """Return the files that `write_dashboard` may write."""
    plots = () if path.suffix == ".html" else PLOTS
    return [path, *(file for name in plots for file in list_plot_files(_locate_plot(path, name)))]


def _locate_plot(page: Path, name: str) -> Path:
    return page.with_name(f"{page.stem}-{name}.png")


def write_dashboard(path: Path, title: str, rows: Sequence[Row], drawn: Sequence[Curve]) -> list[Path]:
    """Write the runs' comparison table, the plots of the curves in `drawn` and the run list; return the files.

    A `.html` path gives one self-contained page. Any other gives Markdown, with PNG and SVG files next to it.
    """
    path.parent.mkdir(parents=True, exist_ok=True)
    lines = _group_curves(drawn)
    draws = {
        name: (caption, partial(draw, lines))
        for name, (caption, shown, draw) in PLOTS.items()
        if any(shown(curve) for group in lines.values() for curve in group)
    }
    summary = (
        f"{_format_status_counts(rows)}. Lines are means over seeds; a band is the {INTERVAL} of the mean."
    )
    if path.suffix == ".html":
        pictures = {
            name: (caption, to_svg(styled(draw), name, caption)) for name, (caption, draw) in draws.items()
        }
        values = {
            "title": title,
            "summary": summary,
            "comparison": comparison(rows),
            "pictures": pictures,
            "runs": _tabulate_runs(rows),
        }
        path.write_text(render("dashboard.html", values), encoding="utf-8")
        return [path]
    files = [path]
    parts = [f"# {title}", summary, comparison(rows).markdown()]
    for name, (caption, draw) in draws.items():
        picture = save(draw, _locate_plot(path, name))
        files += list_plot_files(picture)
        parts += [f"![{caption}]({picture.name})", caption]
    parts += ["## Runs", _tabulate_runs(rows).markdown()]
    path.write_text("\n\n".join(parts) + "\n", encoding="utf-8")
    return files


def _format_status_counts(rows: Sequence[Row]) -> str:
    """Format the number of runs by status, as in "3 runs: 2 completed, 1 failed"."""
    counts = Counter(str(row["status"]) for row in rows)
    noun = "run" if len(rows) == 1 else "runs"
    statuses = ", ".join(f"{count} {status}" for status, count in counts.items())
    return f"{len(rows)} {noun}: {statuses}"


def _tabulate_runs(rows: Sequence[Row]) -> Table:
    """Build the table of each run's provenance."""
    head = (
        "recipe",
        "seed",
        "status",
        "accuracy after",
        "started (UTC)",
        "commit",
        "machine",
        "run",
        "MLflow run ID",
    )
    lines = []
    for row in rows:
        accuracy = "-" if row["accuracy_after"] is None else f"{row['accuracy_after']:.3f}"
        started = datetime.fromtimestamp(row["started"] / 1000, UTC).strftime("%Y-%m-%d %H:%M")
        origin = (f"`{row['commit'] or '-'}`", row["machine"] or "-", row["run"], f"`{row['id']}`")
        lines.append((row["recipe"], str(row["seed"]), row["status"], accuracy, started, *origin))
    return Table("runs", "", head, tuple(lines))


def _group_curves(drawn: Sequence[Curve]) -> dict[str, list[Curve]]:
    """Group the curves by label.

    Incomplete runs end early and would bias a mean, so they are used only if there are no others, and the
    label says so.
    """
    lines: dict[str, list[Curve]] = {}
    for label in dict.fromkeys(curve.label for curve in drawn):
        alike = [curve for curve in drawn if curve.label == label]
        done = [curve for curve in alike if curve.status == "completed"]
        others = " and ".join(sorted({curve.status for curve in alike}))
        lines[label if done else f"{label} ({others})"] = done or alike
    return lines


def _compute_bands(alike: Iterable[tuple[Series, Series]]) -> list[tuple[float, float, float, float]]:
    """Return (x, low, mean, high) for each round, where low and high bound the 95 % interval of the mean over runs.

    Each run is a pair of round -> x and round -> value. x is averaged, since seeds differ by a few bytes.
    """
    runs = list(alike)
    points = []
    for round in sorted({round for x, y in runs for round in x.keys() & y.keys()}):
        pairs = [(x[round], y[round]) for x, y in runs if round in x and round in y]
        interval = estimate(value for _, value in pairs)
        assert interval is not None, "a round that at least one run has"
        half = interval.half or 0.0
        mean_x = sum(x for x, _ in pairs) / len(pairs)
        points.append((mean_x, interval.mean - half, interval.mean, interval.mean + half))
    return sorted(points, key=lambda point: point[0])


def _draw(
    axes: Axes,
    lines: Mapping[str, Sequence[Curve]],
    y: Callable[[Curve], Series],
    x: Callable[[Curve], Series] | None = None,
) -> None:
    """Draw each label's mean of `y` with its confidence band, over rounds or over `x`.

    A logarithmic axis has no zero, so a curve that stays there is a dashed line at its last value.
    """
    for index, (label, alike) in enumerate(lines.items()):
        pairs = [(x(curve) if x else {round: round for round in y(curve)}, y(curve)) for curve in alike]
        points = _compute_bands(pairs)
        visible = [point for point in points if axes.get_xscale() != "log" or point[0] > 0]
        color = COLORS[index % len(COLORS)]
        if visible:
            style = STYLES[index // len(COLORS) % len(STYLES)]
            mean_band(axes, visible, label, color, marker=".", style=style)
        elif points:
            axes.axhline(points[-1][2], color=color, linestyle="--", label=label)
    if any(len(alike) > 1 for alike in lines.values()):
        band_entry(axes, INTERVAL)


def _plot_panel(
    title: str, y: str, lines: Mapping[str, Sequence[Curve]], *, by_bytes: bool = False
) -> Figure:
    """Plot the curves' accuracy or reward (`y`) by round or by kB sent, zoomed to the differences between the runs."""
    figure = new_figure(8, 4.6 + LINE * len(lines))
    series = attrgetter(y)
    label = (
        "held-out accuracy, mean over agents" if y == "accuracy" else "mean reward of the round's rollouts"
    )
    axes = figure.add_subplot(title=title, ylabel=label)
    zoom(axes, [value for alike in lines.values() for curve in alike for value in series(curve).values()])
    if by_bytes:
        logarithmic(axes, "cumulative kB sent per agent")
        _draw(axes, lines, series, attrgetter("kilobytes"))
    else:
        _draw(axes, lines, series)
        whole_rounds(axes)
    legend(figure, 3)
    return figure


def _plot_by_skill(lines: Mapping[str, Sequence[Curve]]) -> Figure:
    """Plot held-out accuracy by round, in one panel per skill."""
    skills = list(
        dict.fromkeys(skill for alike in lines.values() for curve in alike for skill in curve.skills)
    )
    tall, _ = grid_of(len(skills), 4)
    figure = new_figure(8.8, 1.9 * tall + 0.8 + LINE * len(lines))
    skill_panels(
        figure,
        skills,
        4,
        lambda axes, skill: _draw(axes, lines, lambda curve: curve.skills.get(skill, {})),
        "held-out accuracy",
    )
    legend(figure, 3)
    return figure


PLOTS: dict[str, tuple[str, Callable[[Curve], object], Callable[[Mapping[str, Sequence[Curve]]], Figure]]] = {
    "accuracy_by_round": (
        "Held-out accuracy by round, mean over agents and skills.",
        lambda curve: curve.accuracy,
        partial(_plot_panel, "Held-out accuracy", "accuracy"),
    ),
    "accuracy_by_bytes": (
        "Accuracy against bytes sent. A dashed level is the result of a recipe that sends nothing.",
        lambda curve: any(size > 0 for size in curve.kilobytes.values()),
        partial(_plot_panel, "Accuracy vs. communication", "accuracy", by_bytes=True),
    ),
    "skills": (
        "Held-out accuracy of every skill by round, mean over agents.",
        lambda curve: any(curve.skills.values()),
        _plot_by_skill,
    ),
    "reward": (
        "Reward of the rollouts by round, mean over agents; an agent is rewarded on the skills that it trains.",
        lambda curve: curve.reward,
        partial(_plot_panel, "Training reward", "reward"),
    ),
}
"""Name -> caption, a test of whether a run has data for the plot, and the drawing function."""
