"""Plot of the agents' agreement with their feedback authors, before and after a run."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from matplotlib.figure import Figure

from symphony_fl.reports.drawing import COLORS, GREY, legend, new_figure, save

MOST = 40  # rows


def plot_impact(changes: Mapping[str, tuple[float, float]], path: Path) -> Path:
    """Plot each name's (before, after) preference accuracy to the PNG `path` and an SVG, and return `path`.

    Only the `MOST` largest changes are shown.
    """
    rows = sorted(changes.items(), key=lambda item: abs(item[1][1] - item[1][0]))[-MOST:]

    def draw() -> Figure:
        figure = new_figure(7.0, 1.6 + 0.3 * len(rows))
        axes = figure.add_subplot()
        before, after = zip(*(change for _, change in rows), strict=True)
        positions = range(len(rows))
        axes.hlines(positions, before, after, color=GREY, linewidth=1.5)
        axes.plot(before, positions, "o", color=GREY, label="before")
        axes.plot(after, positions, "o", color=COLORS[0], label="after")
        axes.set_yticks(positions, [name for name, _ in rows])
        axes.set(title="Agreement with feedback authors", xlabel="share of held-out comparisons", xlim=(0, 1))
        legend(figure, 2)
        return figure

    return save(draw, path)
