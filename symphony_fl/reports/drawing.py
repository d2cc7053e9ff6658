"""Plot style and output: PNG and SVG files for a run, inline SVG for light and dark pages.

In an SVG, text stays text and takes the page's colour, and the background is transparent. The same figure gives the
same bytes. Plots of a run are in `plots.py`, those of the paper's experiment in `symphony_fl/experiment/`.
"""

from __future__ import annotations

import io
import re
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

import matplotlib
import numpy as np
from cycler import cycler
from matplotlib.artist import Artist
from matplotlib.axes import Axes
from matplotlib.backends.backend_agg import FigureCanvasAgg
from matplotlib.backends.backend_svg import FigureCanvasSVG
from matplotlib.colors import Colormap, LinearSegmentedColormap
from matplotlib.figure import Figure
from matplotlib.image import AxesImage
from matplotlib.patches import Rectangle
from matplotlib.ticker import FuncFormatter, LogFormatter, MaxNLocator

INK = "#010203"  # stands for the page's own text colour
# Okabe and Ito's colours, which are colour-blind safe, without those that are too pale on white; more
# lines than colours differ by their dashes.
COLORS = ("#0072B2", "#D55E00", "#009E73", "#CC79A7", "#E69F00", "#56B4E9")
STYLE = {
    "svg.fonttype": "none",
    "text.parse_math": False,  # a recipe's name may hold dollars
    "svg.hashsalt": "symphony",
    "font.size": 10,
    "axes.edgecolor": INK,
    "axes.labelcolor": INK,
    "axes.titlecolor": INK,
    "axes.titlesize": 10,
    "axes.labelsize": 10,
    "axes.spines.top": False,
    "axes.spines.right": False,
    "axes.grid": True,
    "axes.prop_cycle": cycler(linestyle=["-", "--", ":", "-."]) * cycler(color=COLORS),
    "grid.color": "#808080",
    "grid.alpha": 0.25,
    "grid.linewidth": 0.6,
    "text.color": INK,
    "xtick.color": INK,
    "ytick.color": INK,
    "legend.frameon": False,
    "lines.linewidth": 1.8,
    "lines.markersize": 5,
}
DPI = 120  # of a PNG
DIVERGING: Colormap = LinearSegmentedColormap.from_list("red-white-blue", ["#b2182b", "#ffffff", "#2166ac"])
"""For signed values, affinity and cosines among them: red below 0, white at 0, blue above."""
ACCURACY = "viridis"
"""For values from 0 to 1."""
GREY = "#808080"
LETTERS = 17  # of a legend, to an inch
READABLE = 250  # maximum cell count of an annotated heat map
FONTS = "font-family: 'DejaVu Sans', Verdana, sans-serif"

CLEANING = (
    (r"\s*<metadata>.*?</metadata>", ""),  # links
    (r'\s(?:xmlns(?::\w+)?|version)="[^"]*"', ""),  # an element of an HTML page needs none
    ("xlink:href", "href"),
    (r"<defs>\s*<style.*?</style>\s*</defs>", ""),  # its rule would hold for the whole page
    (r'(<image\b[^>]*?) id="[^"]*"', r"\1"),  # equal images have equal ids, and no element refers to them
    (r'font-family: [^;"]*', FONTS),
    (INK, "currentColor"),
)


def new_figure(width: float, height: float) -> Figure:
    """Create a figure without pyplot, so that it needs no global state or display."""
    return Figure(figsize=(width, height), layout="constrained")


def styled(draw: Callable[[], Figure]) -> Figure:
    """Call `draw` in the project's style, without affecting other plots in the process."""
    with matplotlib.rc_context(STYLE):
        return draw()


def to_png(figure: Figure) -> bytes:
    """Render a PNG on white in one pass; `Figure.savefig` would draw twice."""
    with matplotlib.rc_context(STYLE):
        file = io.BytesIO()
        figure.dpi = DPI
        FigureCanvasAgg(figure).print_png(file, metadata={"Software": None})
    return file.getvalue()


def save(draw: Callable[[], Figure], path: Path) -> Path:
    """Draw in the project's style, and write a PNG to `path` and an SVG with the same stem."""
    figure = styled(draw)
    path.write_bytes(to_png(figure))
    figure.set_layout_engine("none")  # everything is in its place; finding that again takes half of the time
    path.with_suffix(".svg").write_text(_render_svg(figure), encoding="utf-8")
    return path


def to_svg(figure: Figure, name: str, alternative: str) -> str:
    """Render an inline <svg> element for an HTML page, after making the figure's background transparent in place.

    `name` prefixes the element ids and must be unique in the page; `alternative` is the text for screen readers.
    """
    for patch in (figure.patch, *(axes.patch for axes in figure.axes)):
        patch.set(facecolor="none", edgecolor="none")
    text = _render_svg(figure)
    text = text[text.index("<svg") :]
    for pattern, replacement in CLEANING:
        text = re.sub(pattern, replacement, text, flags=re.DOTALL)
    text = re.sub(r'\bid="', f'id="{name}-', text)
    text = re.sub(r'href="#|url\(#', lambda match: f"{match.group()}{name}-", text)
    label = alternative.replace("&", "&amp;").replace('"', "&quot;").replace("<", "&lt;")
    return text.replace("<svg", f'<svg role="img" aria-label="{label}"', 1).rstrip()


def _render_svg(figure: Figure) -> str:
    """Return the figure as an SVG document in `STYLE`, without date or creator metadata."""
    with matplotlib.rc_context(STYLE):
        file = io.StringIO()
        FigureCanvasSVG(figure).print_svg(file, metadata={"Date": None, "Creator": None})
    return file.getvalue()


def zoom(axes: Axes, values: Iterable[float], low: float = 0.0, high: float = 1.0) -> None:
    """Fit the y limits to the values, whose usual range is `low` to `high`.

    At least a tenth of that range is shown, so that noise does not look like a result.
    """
    samples = list(values)
    if not samples:
        axes.set_ylim(low, high)
        return
    bottom = min(samples)
    top = max(samples)
    low = min(low, bottom)
    high = max(high, top)
    missing = max(0.0, (high - low) / 10 - (top - bottom))
    margin = 0.06 * (top - bottom + missing)
    edge = 0.01 * (high - low)  # a line along the limit is not cut in half
    axes.set_ylim(
        max(low - edge, bottom - missing / 2 - margin), min(high + edge, top + missing / 2 + margin)
    )


def whole_rounds(axes: Axes, label: str = "round") -> None:
    """Label the x axis and restrict its ticks to integers."""
    axes.set_xlabel(label)
    axes.xaxis.set_major_locator(MaxNLocator(integer=True))


def thousands(axes: Axes, label: str) -> None:
    """Label the x axis and abbreviate its ticks: 12k for 12000."""
    axes.set_xlabel(label)
    axes.xaxis.set_major_formatter(
        FuncFormatter(lambda value, _: f"{value / 1000:g}k" if value >= 1000 else f"{value:g}")
    )


class _PlainLogFormatter(LogFormatter):
    """Labels the same ticks as `LogFormatter`, without exponents."""

    def __call__(self, x: float, pos: int | None = None) -> str:
        return f"{x:,.12g}" if super().__call__(x, pos) else ""


def logarithmic(axes: Axes, label: str) -> None:
    """Make the x axis logarithmic with plain tick labels, also between decades if there are few."""
    axes.set_xscale("log")
    axes.set_xlabel(label)
    axes.xaxis.set_major_formatter(_PlainLogFormatter())
    axes.xaxis.set_minor_formatter(_PlainLogFormatter(labelOnlyBase=False))


def mean_band(
    axes: Axes,
    points: Sequence[tuple[float, float, float, float]],
    label: str,
    color: str,
    *,
    marker: str | None = None,
    style: str = "-",
    band: str | None = None,
) -> None:
    """Plot a mean and a band around it.

    Parameters
    ----------
    points : (x, lowest, mean, highest)
    band : the band's own entry in the legend; None where the legend names it once for all lines (`band_entry`)
    """
    x, low, middle, high = zip(*points, strict=True)
    axes.plot(x, middle, style, color=color, marker=marker, label=label)
    axes.fill_between(x, low, high, color=color, alpha=0.15, linewidth=0, label=band)


def band_entry(axes: Axes, label: str) -> None:
    """Add one legend entry for all bands."""
    axes.fill_between([], [], [], color=GREY, alpha=0.3, linewidth=0, label=label)


def legend(figure: Figure, columns: int) -> None:
    """Add one legend below all axes, with unique labels in drawing order. Long labels get fewer columns."""
    by_label: dict[str, Artist] = {}
    for axes in figure.axes:
        handles, labels = axes.get_legend_handles_labels()
        for label, handle in zip(labels, handles, strict=True):
            by_label.setdefault(label, handle)
    max_chars = figure.get_figwidth() * LETTERS
    fitting = max(1, int(max_chars // (6 + max(map(len, by_label), default=0))))
    columns = min(columns, fitting)
    figure.legend(
        list(by_label.values()), list(by_label), loc="outside lower center", ncols=columns, fontsize=9
    )


def heat_map(
    axes: Axes,
    matrix: np.ndarray,
    limits: tuple[float, float],
    colors: str | Colormap,
    form: str | None = None,
    size: float = 6.5,
) -> AxesImage:
    """Draw a matrix as coloured cells in a thin frame, with `limits` as the ends of the colour scale.

    With the format spec `form`, up to `READABLE` cells show their values, at font `size` in points.
    """
    image = axes.imshow(matrix, vmin=limits[0], vmax=limits[1], cmap=colors, aspect="auto")
    if form is not None and matrix.size <= READABLE:
        _annotate_cells(axes, image, matrix, form, size)
    axes.grid(False)
    axes.tick_params(length=0)
    for side in axes.spines.values():  # a frame on all sides, since cells may be white
        side.set(visible=True, color=GREY, linewidth=0.6)
    return image


def signed_map(
    axes: Axes, matrix: np.ndarray, limit: float, form: str | None = None, size: float = 6.5
) -> AxesImage:
    """Draw a `heat_map` of signed values with symmetric limits: blue above 0, red below."""
    return heat_map(axes, matrix, (-limit, limit), DIVERGING, form, size)


def cell_labels(axes: Axes, rows: Sequence[str], columns: Sequence[str], size: float = 9) -> None:
    """Label the rows and columns of a heat map."""
    axes.set_xticks(
        range(len(columns)), columns, rotation=40, ha="right", rotation_mode="anchor", fontsize=size
    )
    axes.set_yticks(range(len(rows)), rows, fontsize=size)


def frame_cells(axes: Axes, cells: Iterable[tuple[int, int]]) -> None:
    """Outline (row, column) cells of a heat map in black on white, which is visible on every colour."""
    for row, column in sorted(cells):
        for color, width in (("white", 3.0), ("black", 1.2)):
            corner = (column - 0.46, row - 0.46)
            axes.add_patch(Rectangle(corner, 0.92, 0.92, fill=False, edgecolor=color, linewidth=width))


def _annotate_cells(axes: Axes, image: AxesImage, matrix: np.ndarray, form: str, size: float) -> None:
    """Annotate cells, in white on dark ones and without a leading 0. Skip zeros in a signed map."""
    for (line, column), value in np.ndenumerate(matrix):
        if abs(value) < 0.005 and image.get_clim()[0] < 0:
            continue
        red, green, blue, _ = image.cmap(image.norm(value))
        color = "white" if 0.299 * red + 0.587 * green + 0.114 * blue < 0.5 else "black"
        text = format(value, form).replace("0.", ".")
        axes.text(column, line, text, ha="center", va="center", fontsize=size, color=color)


def grid_of(count: int, columns: int) -> tuple[int, int]:
    """Return the (rows, columns) of a grid for `count` panels, at most `columns` wide."""
    wide = min(count, columns)
    return -(-count // wide), wide


def hide_unused(axes: Sequence[Axes], used: int) -> None:
    """Hide all panels after the first `used`."""
    for item in axes[used:]:
        item.set_axis_off()


def skill_panels(
    figure: Figure, skills: Sequence[str], columns: int, draw: Callable[[Axes, str], None], label: str
) -> None:
    """Create a panel over rounds for each skill, on a shared scale. `draw` fills it; `label` names the y axis."""
    tall, wide = grid_of(len(skills), columns)
    panels = list(figure.subplots(tall, wide, sharex=True, sharey=True, squeeze=False).flat)
    for axes, skill in zip(panels, skills, strict=False):
        draw(axes, skill)
        axes.set_title(skill)
        whole_rounds(axes, "round" if axes in panels[-wide:] else "")
    hide_unused(panels, len(skills))
    panels[0].set_ylim(-0.02, 1.02)
    figure.suptitle("Held-out accuracy by skill", fontsize=10)
    figure.supylabel(label, fontsize=10)
