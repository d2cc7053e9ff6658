"""Plot of the learning from feedback against its privacy budget."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from pathlib import Path

from matplotlib.figure import Figure

from symphony_fl.metrics.statistics import INTERVAL, estimate
from symphony_fl.reports.drawing import legend, new_figure, save


def plot_privacy(curves: Mapping[str, Mapping[float, Sequence[float]]], path: Path) -> Path:
    """Plot preference accuracy against epsilon, a line per mechanism, to the PNG `path` and an SVG; return `path`.

    ``curves``: name -> epsilon (infinity for no privacy) -> accuracy of each seed.
    """

    def draw() -> Figure:
        figure = new_figure(6.0, 4.0)
        axes = figure.add_subplot()
        epsilons = sorted({epsilon for curve in curves.values() for epsilon in curve})
        for name, curve in curves.items():
            measured = sorted(curve)
            means = [interval for epsilon in measured if (interval := estimate(curve[epsilon]))]
            positions = [epsilons.index(epsilon) for epsilon in measured]
            bars = [interval.half or 0.0 for interval in means]
            axes.errorbar(
                positions, [interval.mean for interval in means], yerr=bars, marker="o", capsize=3, label=name
            )
        shown = ["none" if math.isinf(epsilon) else f"{epsilon:g}" for epsilon in epsilons]
        axes.set_xticks(range(len(epsilons)), shown)
        axes.set(title=f"Agreement vs. privacy; bars: {INTERVAL} over seeds")
        axes.set(xlabel="epsilon of differential privacy", ylabel="agreement on held-out pairs")
        legend(figure, 2)
        return figure

    return save(draw, path)
