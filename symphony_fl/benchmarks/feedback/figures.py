"""`symphony bench feedback` and its further parts: the figures of every seed, and as tables for people."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from symphony_fl.benchmarks.feedback.algorithms import MEASURES, WAYS, Figures, learnt
from symphony_fl.benchmarks.feedback.exchange import FEW, spread
from symphony_fl.benchmarks.feedback.importing import SIZES, imported
from symphony_fl.benchmarks.feedback.privacy import EPSILONS, labels, records
from symphony_fl.benchmarks.feedback.together import together
from symphony_fl.config.recipe import RecipeError
from symphony_fl.environment import format_install_command
from symphony_fl.metrics.statistics import estimate
from symphony_fl.reports.privacy import plot_privacy
from symphony_fl.reports.tables import Table

SEEDS = (0, 1, 2)
PAIRED = range(5)  # what agents teach each other is told by small differences
MECHANISMS = {"labels": labels, "comparisons": records}


def run(part: str) -> Any:
    """The figures of one of `PARTS`."""
    return PARTS[part][0]()


def shown(part: str, figures: Any, json_file: Path | None) -> str:
    """As a table: percent and points, mean over seeds with the half width of the 95 % interval. Accuracy against
    privacy is also drawn, beside the JSON file."""
    if part == "feedback-privacy" and json_file is not None:
        curves = {
            name: {float(epsilon): values for epsilon, values in curve.items()}
            for name, curve in figures.items()
        }
        plot_privacy(curves, json_file.with_suffix(".png"))
    table = PARTS[part][1](figures)
    return f"\n{table.title}{table.text()}"


def _algorithms() -> dict[str, list[Figures]]:
    """Algorithm -> its figures with each seed."""
    return {way: [learnt(changed, seed) for seed in SEEDS] for way, changed in WAYS.items()}


def _exchange() -> list[dict[str, Figures]]:
    """Of each seed, the figures of each way of spreading the pairs."""
    return [spread(seed) for seed in PAIRED]


def _few() -> list[dict[str, Figures]]:
    """The same where people have said little."""
    return [spread(seed, FEW) for seed in PAIRED]


def _privacy() -> dict[str, dict[str, list[float]]]:
    """Mechanism -> epsilon -> agreement with each seed."""
    if find_spec("dp_accounting") is None:  # else minutes pass before that is noticed
        raise RecipeError(
            f"symphony bench feedback-privacy: needs dp-accounting: {format_install_command('privacy')}"
        )
    return {
        name: {str(epsilon): [measure(epsilon, seed) for seed in SEEDS] for epsilon in EPSILONS}
        for name, measure in MECHANISMS.items()
    }


def _together() -> list[dict[str, Figures]]:
    """Of each seed, self-play with lessons and without."""
    return [together(seed) for seed in SEEDS]


def _import() -> list[dict[str, float]]:
    """Of each number of records."""
    return [imported(count) for count in SIZES]


def _algorithms_table(figures: dict[str, list[Figures]]) -> Table:
    rows = []
    for way, found in figures.items():
        gains = [_points(one[name][1] - one[name][0] for one in found) for name in MEASURES]
        judges = [one["judge"] for one in found if "judge" in one]
        seconds = sum(one["cpu_seconds"] for one in found) / len(found)
        peak = max(one["peak_mb"] for one in found)
        rows.append((way, *gains, _points(judges) if judges else "", f"{seconds:.0f}", str(peak)))
    head = ("algorithm", "agreement", "win rate", "skills", "reward model accuracy", "CPU seconds", "peak MB")
    return Table("feedback", "Change in points", head, tuple(rows))


def _exchange_table(figures: list[dict[str, Figures]]) -> Table:
    rows = []
    for way in figures[0]:
        names = ("agreement", "win_rate")
        found = [_points(one[way][name] for one in figures) for name in names]
        apart = [_points(one["gossip"][name] - one[way][name] for one in figures) for name in names]
        rows.append((way, *found, *(apart if way != "gossip" else ("", ""))))
    head = ("pairs", "agreement", "win rate", "gain of gossip: agreement", "win rate")
    return Table("feedback_exchange", "Percent, and paired differences in points", head, tuple(rows))


def _privacy_table(figures: dict[str, dict[str, list[float]]]) -> Table:
    rows = [
        (name, *(_points(curve[str(epsilon)]) for epsilon in EPSILONS)) for name, curve in figures.items()
    ]
    head = ("private", *(f"epsilon {epsilon:g}" for epsilon in EPSILONS))
    return Table("feedback_privacy", "Agreement in percent", head, tuple(rows))


def _together_table(figures: list[dict[str, Figures]]) -> Table:
    rows = []
    for way in figures[0]:
        known = [[one[way][name] for one in figures if name in one[way]] for name in MEASURES]
        rows.append((way, *(_before_after(found) if found else "" for found in known)))
    return Table("feedback_selfplay", "Percent before and after", ("training data", *MEASURES), tuple(rows))


def _before_after(found: Sequence[Sequence[float]]) -> str:
    return " -> ".join(_points(values) for values in zip(*found, strict=True))


def _import_table(figures: list[dict[str, float]]) -> Table:
    rows = tuple(tuple(f"{value:,}" for value in one.values()) for one in figures)
    return Table("feedback_import", "Import of comparisons", tuple(figures[0]), rows)


def _points(values: Iterable[float]) -> str:
    found = estimate(100 * value for value in values)
    assert found is not None
    return f"{found.mean:.1f}" + ("" if found.half is None else f" ± {found.half:.1f}")


PARTS: dict[str, tuple[Callable[[], Any], Callable[[Any], Table]]] = {
    "feedback": (_algorithms, _algorithms_table),
    "feedback-import": (_import, _import_table),
    "feedback-exchange": (_exchange, _exchange_table),
    "feedback-few": (_few, _exchange_table),
    "feedback-selfplay": (_together, _together_table),
    "feedback-privacy": (_privacy, _privacy_table),
}
"""As `symphony bench` names them: what measures, and its table."""
