"""Plot of the division of a dataset among agents.

Flower Datasets has a similar plot, but it needs the partitioner, which per-agent files lack, and sends telemetry.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from pathlib import Path

import matplotlib
import numpy as np
from matplotlib.figure import Figure
from matplotlib.ticker import MaxNLocator

from symphony_fl.errors import printable
from symphony_fl.reports.drawing import COLORS, new_figure, save

MAX_LABELS = 20


def plot_partition(counts: Sequence[Mapping[str, int]], title: str, file: Path) -> Path:
    """Write each agent's rows by label as stacked bars, to the PNG `file` and an SVG next to it."""
    file.parent.mkdir(parents=True, exist_ok=True)
    return save(lambda: draw_partition(counts, title), file)


def draw_partition(counts: Sequence[Mapping[str, int]], title: str) -> Figure:
    """Draw one bar per agent. Beyond `MAX_LABELS`, the rarest labels share one segment."""
    totals: Counter[str] = Counter()
    for agent in counts:
        totals.update(agent)
    labels = sorted(label for label, _ in totals.most_common(MAX_LABELS))
    palette = matplotlib.color_sequences["tab20"]
    colors = COLORS if len(labels) <= len(COLORS) else palette[::2] + palette[1::2]
    figure = new_figure(8, min(10, 1.2 + max(1.5, 0.3 * len(counts), 0.2 * len(labels))))
    axes = figure.subplots()
    agents = np.arange(len(counts))
    left = np.zeros(len(counts))
    names = [printable(label, 32) or "(empty)" for label in labels]
    for label, color in zip(labels, colors, strict=False):
        rows = np.array([agent.get(label, 0) for agent in counts])
        axes.barh(agents, rows, left=left, color=color)
        left = left + rows
    if len(totals) > len(labels):
        rest = np.array([sum(agent.values()) for agent in counts]) - left
        axes.barh(agents, rest, left=left, color="#eeeeee", hatch="//")
        names.append(f"{len(totals) - len(labels):,} more")
    axes.set(title=title, xlabel="rows", ylabel="agent", ylim=(len(counts) - 0.5, -0.5))
    axes.yaxis.set_major_locator(MaxNLocator(integer=True, min_n_ticks=1))
    axes.grid(False)
    figure.legend([bars[0] for bars in axes.containers], names, loc="outside right upper", fontsize=9)
    return figure
