"""How often agents agree with those who gave them feedback, before a run and after it."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from matplotlib.figure import Figure

from symphony_fl.reports.drawing import COLORS, GREY, legend, new_figure, save

MOST = 40  # rows


def plot_impact(changes: Mapping[str, tuple[float, float]], path: Path) -> Path:
    """One row for each name, from its figure before to the one after, as PNG and SVG files; the largest changes where
    there are many."""
    rows = sorted(changes.items(), key=lambda item: abs(item[1][1] - item[1][0]))[-MOST:]

    def draw() -> Figure:
        figure = new_figure(7.0, 1.6 + 0.3 * len(rows))
        axes = figure.add_subplot()
        before, after = zip(*(change for _, change in rows), strict=True)
        places = range(len(rows))
        axes.hlines(places, before, after, color=GREY, linewidth=1.5)
        axes.plot(before, places, "o", color=GREY, label="before")
        axes.plot(after, places, "o", color=COLORS[0], label="after")
        axes.set_yticks(places, [name for name, _ in rows])
        axes.set(title="Agreement with feedback authors", xlabel="share of held-out comparisons", xlim=(0, 1))
        legend(figure, 2)
        return figure

    return save(draw, path)
