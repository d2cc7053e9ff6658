"""Building blocks of the tables: rows grouped by paradigm and seed, and cells with confidence intervals."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence

from symphony_fl.experiment.paradigms import BY_NAME, PARADIGMS
from symphony_fl.experiment.rows import Row
from symphony_fl.metrics.statistics import Estimate, estimate, paired, worded

NOTHING = "–"


class Rows:
    """Rows sorted by paradigm, in the order of `PARADIGMS`, and then by seed."""

    def __init__(self, rows: Sequence[Row]) -> None:
        self.rows = sorted(rows, key=lambda row: (_get_paradigm_index(row["paradigm"]), row["seed"]))
        self.paradigms = list(dict.fromkeys(row["paradigm"] for row in self.rows))

    def of(self, paradigm: str) -> list[Row]:
        """Return a paradigm's rows, one per run, in seed order."""
        return [row for row in self.rows if row["paradigm"] == paradigm]

    def values(self, paradigm: str, name: str) -> dict[int, float]:
        """Return a scalar metric by seed, for the seeds that have it."""
        by_seed = {row["seed"]: row["scalars"].get(name) for row in self.of(paradigm)}
        return {seed: value for seed, value in by_seed.items() if value is not None}


def by_paradigm(
    rows: Rows, columns: Mapping[str, Callable[[str], str]]
) -> tuple[tuple[str, ...], tuple[tuple[str, ...], ...]]:
    """Build the header and rows of a table with one line per paradigm: title, recipe, seed count and `columns`.

    `columns` maps each heading to a function from a paradigm's name to its cell.
    """
    head = ("paradigm", "recipe", "n", *(name.strip() for name in columns))
    lines = [
        (
            BY_NAME[name].title,
            f"`{name}`",
            str(len(rows.of(name))),
            *(make(name) for make in columns.values()),
        )
        for name in rows.paradigms
    ]
    return head, tuple(lines)


def cell(rows: Rows, paradigm: str, name: str, form: str = ".3f", scale: float = 1.0) -> str:
    """Format a paradigm's scalar metric `name`, times `scale`, as the mean ± 95 % interval over seeds, or a dash."""
    return text(estimate(value * scale for value in rows.values(paradigm, name).values()), form)


def difference(rows: Rows, paradigm: str, other: str) -> str:
    """Format a paradigm's final accuracy minus another's, paired by seed; a dash for itself or without common seeds."""
    if paradigm == other:
        return NOTHING
    values = (rows.values(name, "accuracy/mean") for name in (paradigm, other))
    return text(paired(*values), "+.3f")


def ratio(rows: Rows, paradigm: str, other: str) -> str:
    """Format a paradigm's total parameter traffic as a fraction 1/x of another's; a dash for itself or no traffic."""
    traffic, base = (_get_mean_traffic(rows, name) for name in (paradigm, other))
    return (
        NOTHING
        if traffic is None or not base or paradigm == other or not traffic
        else f"1/{base / traffic:,.1f}"
    )


def _get_mean_traffic(rows: Rows, paradigm: str) -> float | None:
    """Return a paradigm's parameter traffic in kB over all agents, averaged over seeds, or None without runs."""
    total = estimate(rows.values(paradigm, "kilobytes/parameters").values())
    return None if total is None else total.mean


def text(found: Estimate | None, form: str) -> str:
    """Format an estimate as mean ± half width with the format spec `form`, or a dash for None."""
    return worded(found, form, NOTHING)


def _get_paradigm_index(paradigm: str) -> int:
    """Return the paradigm's position in `PARADIGMS`. Raises ValueError for an unknown name."""
    return [item.name for item in PARADIGMS].index(paradigm)
