"""The report's line plots: accuracy, reward, drift, similarity and traces, with a fixed colour per paradigm.

Lines are means over seeds, bands their 95 % confidence interval, as in the tables.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence

from matplotlib.axes import Axes
from matplotlib.figure import Figure

from symphony_fl.experiment.columns import Rows
from symphony_fl.experiment.paradigms import BY_NAME
from symphony_fl.metrics.statistics import INTERVAL, estimate
from symphony_fl.reports.drawing import (
    GREY,
    band_entry,
    grid_of,
    hide_unused,
    legend,
    logarithmic,
    mean_band,
    new_figure,
    thousands,
    zoom,
)

Curve = Sequence[Sequence[float]]
FEW = 12  # curves with at most this many points always get markers
SAMPLES = "completions trained on, whole network"


def accuracy_over_samples(rows: Rows) -> Figure:
    """Plot each paradigm's held-out accuracy, averaged over seeds, against the completions trained on."""
    figure = new_figure(8, 4.4)
    axes = figure.add_subplot()
    _plot_curves(axes, rows, "accuracy")
    thousands(axes, SAMPLES)
    return _finish_plot(figure, rows, "accuracy", "held-out accuracy")


def reward_over_samples(rows: Rows) -> Figure:
    """Plot each paradigm's training reward, averaged over seeds, against the completions trained on."""
    figure = new_figure(8, 4.4)
    axes = figure.add_subplot()
    _plot_curves(axes, rows, "reward", markers=False)
    thousands(axes, SAMPLES)
    return _finish_plot(figure, rows, "reward", "mean reward of a round's rollouts")


def accuracy_over_bytes(rows: Rows) -> Figure:
    """Plot accuracy against bytes sent. A paradigm that sends nothing is a dashed line at its final accuracy."""
    figure = new_figure(8, 4.4)
    axes = figure.add_subplot()
    for name in rows.paradigms:
        points = [
            (x, low, middle, high)
            for x, low, middle, high in _compute_bands(
                row["curves"]["accuracy/bytes"] for row in rows.of(name)
            )
            if x > 0
        ]
        if points:
            _plot_line(axes, name, points)
        else:
            final = rows.values(name, "accuracy/mean").values()
            axes.axhline(sum(final) / len(final), color=BY_NAME[name].color, linestyle="--", label=name)
    _label_bands(axes, rows)
    logarithmic(axes, "cumulative kB sent per agent")
    return _finish_plot(figure, rows, "accuracy", "held-out accuracy")


def accuracy_over_time(rows: Rows) -> Figure:
    """Plot accuracy against simulated minutes on links of 10 Mbit/s.

    Asynchronous runs are dashed, and use their own clock with instant transfers.
    """
    figure = new_figure(8, 4.4)
    axes = figure.add_subplot()
    for name in rows.paradigms:
        link_curves = [row["curves"].get("accuracy/seconds/10") for row in rows.of(name)]
        style = "-" if all(link_curves) else "--"
        curves = (
            link_curves
            if all(link_curves)
            else [row["curves"]["accuracy/seconds/free"] for row in rows.of(name)]
        )
        points = _compute_bands([(seconds / 60, accuracy) for seconds, accuracy in curve] for curve in curves)
        _plot_line(axes, name, points, style=style)
    _label_bands(axes, rows)
    axes.set(xlabel="simulated minutes")
    return _finish_plot(figure, rows, "accuracy", "held-out accuracy")


def drift_and_staleness(rows: Rows) -> Figure:
    """Plot each paradigm's parameter drift (left) and update staleness (right) against training samples."""
    figure = new_figure(8, 3.8)
    left, right = figure.subplots(1, 2)
    for axes, name, label in (
        (left, "drift", "drift"),
        (right, "staleness", "staleness, rounds or steps"),
    ):
        _plot_curves(axes, rows, name, markers=False)
        thousands(axes, SAMPLES)
        axes.set(ylabel=label)
        axes.set_ylim(bottom=0)
    legend(figure, 4)
    return figure


def similarity_over_samples(rows: Rows) -> Figure:
    """Plot the cosine of an agent's successive updates (left) and between agents' updates (right) against samples."""
    figure = new_figure(8, 3.8)
    left, right = figure.subplots(1, 2)
    _plot_curves(left, rows, "smoothness", markers=False)
    left.set(ylabel="cosine of successive updates", title="within an agent")
    _plot_curves(right, rows, "similarity/updates")
    right.set(ylabel="mean cosine over pairs", title="between agents' updates")
    for axes in (left, right):
        thousands(axes, SAMPLES)
        axes.axhline(0, color=GREY, linewidth=0.8)
    legend(figure, 4)
    return figure


def accuracy_by_difficulty(rows: Rows) -> Figure:
    """Plot accuracy by difficulty: solid for trained levels, dashed beyond the grey line for harder ones."""
    figure = new_figure(8, 4.4)
    axes = figure.add_subplot()
    last = 0
    for name in rows.paradigms:
        by_part: dict[str, dict[int, list[float]]] = {
            "trained": defaultdict(list),
            "beyond": defaultdict(list),
        }
        for row in rows.of(name):
            for part, levels in by_part.items():
                for level, value in row["levels"][part].items():
                    levels[int(level)].append(value)
        for part, style in (("trained", "-"), ("beyond", "--")):
            points = sorted(
                (level, sum(accuracies) / len(accuracies)) for level, accuracies in by_part[part].items()
            )
            if points:
                label = name if part == "trained" else None
                axes.plot(
                    *zip(*points, strict=True),
                    style,
                    color=BY_NAME[name].color,
                    marker=BY_NAME[name].marker,
                    label=label,
                )
        last = max(last, *by_part["trained"], 0)
    axes.axvline(last + 0.5, color=GREY, linewidth=0.8)
    axes.set(xlabel="difficulty (letters, digits)", ylabel="accuracy after training", ylim=(0, 1.02))
    legend(figure, 4)
    return figure


def agent_traces(rows: Rows) -> Figure:
    """Plot each agent's accuracy (solid) and reward (dotted) for the first seed of every paradigm."""
    tall, wide = grid_of(len(rows.paradigms), 4)
    figure = new_figure(2.5 * wide + 0.5, 2.3 * tall + 0.4)
    panels = list(figure.subplots(tall, wide, sharex=True, sharey=True, squeeze=False).flat)
    for axes, name in zip(panels, rows.paradigms, strict=False):
        first = rows.of(name)[0]
        for agent_id, trace in sorted(first["agents"].items(), key=lambda item: int(item[0])):
            _plot_trace(axes, name, trace["accuracy"], "-", 1.0 - 0.15 * (int(agent_id) % 5))
            _plot_trace(axes, name, trace["reward"], ":", 0.5)
        axes.set_title(f"{name}, seed {first['seed']}", fontsize=9)
        axes.set_ylim(0, 1)
        thousands(axes, "")
    hide_unused(panels, len(rows.paradigms))
    figure.supxlabel(SAMPLES, fontsize=9)
    figure.supylabel("accuracy (full), reward (dotted)", fontsize=9)
    return figure


def accuracy_by_seed(rows: Rows) -> Figure:
    """Plot the final accuracy with one dot per seed and a bar at the mean."""
    figure = new_figure(8, 0.42 * len(rows.paradigms) + 1.0)
    axes = figure.add_subplot()
    for position, name in enumerate(reversed(rows.paradigms)):
        values = rows.values(name, "accuracy/mean")
        axes.plot(
            list(values.values()),
            [position] * len(values),
            linestyle="",
            marker=BY_NAME[name].marker,
            color=BY_NAME[name].color,
        )
        middle = sum(values.values()) / len(values)
        axes.plot([middle, middle], [position - 0.3, position + 0.3], color=BY_NAME[name].color)
    axes.set_yticks(range(len(rows.paradigms)), list(reversed(rows.paradigms)))
    axes.set_xlabel("held-out accuracy after training, one mark per seed")
    return figure


def _plot_curves(axes: Axes, rows: Rows, curve: str, markers: bool = True) -> None:
    """Plot the named curve of every paradigm as its mean over seeds with a 95 % confidence band.

    Without `markers`, only curves of up to `FEW` points get point markers.
    """
    for name in rows.paradigms:
        points = _compute_bands(row["curves"][curve] for row in rows.of(name))
        if points:
            _plot_line(axes, name, points, markers)
    _label_bands(axes, rows)


def _finish_plot(figure: Figure, rows: Rows, curve: str, label: str) -> Figure:
    """Label the y axis, fit it to the values of the named curve, and add the legend."""
    axes = figure.axes[0]
    axes.set(ylabel=label)
    zoom(axes, [value for row in rows.rows for _, value in row["curves"][curve]])
    legend(figure, 4)
    return figure


def _label_bands(axes: Axes, rows: Rows) -> None:
    """Add the confidence band to the legend, if any paradigm has several seeds."""
    if any(len(rows.of(name)) > 1 for name in rows.paradigms):
        band_entry(axes, INTERVAL)


def _plot_line(
    axes: Axes,
    name: str,
    points: Sequence[tuple[float, float, float, float]],
    markers: bool = True,
    style: str = "-",
) -> None:
    """Plot (x, lowest, mean, highest) points as a line with a band, in the colour of the paradigm `name`.

    `style` is a matplotlib line style. Up to `FEW` points get markers even without `markers`.
    """
    marker = BY_NAME[name].marker if markers or len(points) <= FEW else None
    mean_band(axes, points, name, BY_NAME[name].color, marker=marker, style=style)


def _compute_bands(curves: Iterable[Curve]) -> list[tuple[float, float, float, float]]:
    """Return (x, low, mean, high) over seeds for each point, where low and high bound the mean's 95 % interval.

    Points are matched by index. x is averaged, since seeds differ by a few bytes.
    """
    nonempty = [curve for curve in curves if curve]
    longest = max(map(len, nonempty), default=0)
    points = []
    for index in range(longest):
        seed_points = [curve[index] for curve in nonempty if index < len(curve)]
        interval = estimate(point[1] for point in seed_points)
        assert interval is not None, "a point that at least one seed has"
        half = interval.half or 0.0
        x = sum(point[0] for point in seed_points) / len(seed_points)
        points.append((x, interval.mean - half, interval.mean, interval.mean + half))
    return points


def _plot_trace(axes: Axes, name: str, curve: Curve, style: str, alpha: float) -> None:
    """Plot one agent's (x, y) points, if any, in the colour of the paradigm `name`. `style` is a matplotlib format."""
    if curve:
        axes.plot(*zip(*curve, strict=True), style, color=BY_NAME[name].color, alpha=alpha, linewidth=1.2)
