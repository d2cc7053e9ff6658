"""Plot of the routers' regret relative to always choosing the best bidder."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path

from matplotlib.figure import Figure

from symphony_fl.reports.drawing import legend, new_figure, save, thousands


def plot_regret(requests: Sequence[int], curves: Mapping[str, Sequence[float]], path: Path) -> Path:
    """Plot one line per router, as PNG and SVG. `curves` holds the cumulative regret at each of `requests`."""

    def draw() -> Figure:
        figure = new_figure(7.5, 4.8)
        axes = figure.add_subplot()
        for name, curve in sorted(curves.items(), key=lambda item: -item[1][-1]):
            axes.plot(requests, curve, label=name)
        thousands(axes, "requests")
        axes.set(
            title="Regret relative to the best agent",
            ylabel="cumulative regret",
            xlim=(0, None),
            ylim=(0, None),
        )
        legend(figure, 3)
        return figure

    return save(draw, path)
