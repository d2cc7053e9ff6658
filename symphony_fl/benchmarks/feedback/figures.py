"""`symphony bench feedback` and its other parts: per-seed metrics and result tables."""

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
PAIRED = range(5)  # more seeds, because the effects of the exchange are small
MECHANISMS = {"labels": labels, "comparisons": records}


def run(part: str) -> Any:
    """Run the feedback benchmark named `part`, such as "feedback-privacy" (see `PARTS`), and return its metrics."""
    return PARTS[part][0]()


def shown(part: str, figures: Any, json_file: Path | None) -> str:
    """Format the metrics of the benchmark `part` as a table of means over seeds, with 95 % half-widths.

    For `feedback-privacy`, also plot accuracy against epsilon to a .png next to `json_file`.
    """
    if part == "feedback-privacy" and json_file is not None:
        curves = {
            name: {float(epsilon): values for epsilon, values in curve.items()}
            for name, curve in figures.items()
        }
        plot_privacy(curves, json_file.with_suffix(".png"))
    table = PARTS[part][1](figures)
    return f"\n{table.title}{table.text()}"


def _measure_algorithms() -> dict[str, list[Figures]]:
    """Train one agent per feedback algorithm and seed, and return algorithm -> the metrics of `learnt` per seed."""
    return {way: [learnt(changed, seed) for seed in SEEDS] for way, changed in WAYS.items()}


def _measure_exchange() -> list[dict[str, Figures]]:
    """Return, per seed, the `spread` metrics: gossiping agents against one agent with all or a quarter of the pairs."""
    return [spread(seed) for seed in PAIRED]


def _measure_few_pairs() -> list[dict[str, Figures]]:
    """Return the per-seed metrics of `_measure_exchange` with only `FEW` preference pairs."""
    return [spread(seed, FEW) for seed in PAIRED]


def _measure_privacy() -> dict[str, dict[str, list[float]]]:
    """Return the held-out preference accuracy per seed, by mechanism (randomized labels or DP-SGD) and epsilon.

    Raises RecipeError if dp-accounting is not installed.
    """
    if find_spec("dp_accounting") is None:  # fail now instead of after minutes of training
        raise RecipeError(
            f"symphony bench feedback-privacy: needs dp-accounting: {format_install_command('privacy')}"
        )
    return {
        name: {str(epsilon): [measure(epsilon, seed) for seed in SEEDS] for epsilon in EPSILONS}
        for name, measure in MECHANISMS.items()
    }


def _measure_with_selfplay() -> list[dict[str, Figures]]:
    """Return each seed's metrics of self-play with and without feedback."""
    return [together(seed) for seed in SEEDS]


def _measure_import() -> list[dict[str, float]]:
    """Return the time, memory and disk use of importing a preference file, for each record count in `SIZES`."""
    return [imported(count) for count in SIZES]


def _tabulate_algorithms(metrics: dict[str, list[Figures]]) -> Table:
    """Return a row per algorithm: its gains in `MEASURES`, reward model accuracy, mean CPU time and peak memory."""
    rows = []
    for way, runs in metrics.items():
        gains = [
            _format_percent(run_metrics[name][1] - run_metrics[name][0] for run_metrics in runs)
            for name in MEASURES
        ]
        judges = [run_metrics["judge"] for run_metrics in runs if "judge" in run_metrics]
        seconds = sum(run_metrics["cpu_seconds"] for run_metrics in runs) / len(runs)
        peak = max(run_metrics["peak_mb"] for run_metrics in runs)
        rows.append((way, *gains, _format_percent(judges) if judges else "", f"{seconds:.0f}", str(peak)))
    head = ("algorithm", "agreement", "win rate", "skills", "reward model accuracy", "CPU seconds", "peak MB")
    return Table("feedback", "Change in points", head, tuple(rows))


def _tabulate_exchange(metrics: list[dict[str, Figures]]) -> Table:
    """Return a row per distribution of the pairs: its agreement and win rate, and gossip's paired gain over it."""
    rows = []
    for way in metrics[0]:
        names = ("agreement", "win_rate")
        means = [_format_percent(one[way][name] for one in metrics) for name in names]
        differences = [
            _format_percent(one["gossip"][name] - one[way][name] for one in metrics) for name in names
        ]
        rows.append((way, *means, *(differences if way != "gossip" else ("", ""))))
    head = ("pairs", "agreement", "win rate", "gain of gossip: agreement", "win rate")
    return Table("feedback_exchange", "Percent, and paired differences in points", head, tuple(rows))


def _tabulate_privacy(metrics: dict[str, dict[str, list[float]]]) -> Table:
    """Return the mean held-out agreement in percent, with a row per privacy mechanism and a column per epsilon."""
    rows = [
        (name, *(_format_percent(curve[str(epsilon)]) for epsilon in EPSILONS))
        for name, curve in metrics.items()
    ]
    head = ("private", *(f"epsilon {epsilon:g}" for epsilon in EPSILONS))
    return Table("feedback_privacy", "Agreement in percent", head, tuple(rows))


def _tabulate_selfplay(metrics: list[dict[str, Figures]]) -> Table:
    """Return the `MEASURES` before and after training, in one row with feedback and one with self-play alone."""
    rows = []
    for way in metrics[0]:
        columns = [[one[way][name] for one in metrics if name in one[way]] for name in MEASURES]
        rows.append((way, *(_format_before_after(column) if column else "" for column in columns)))
    return Table("feedback_selfplay", "Percent before and after", ("training data", *MEASURES), tuple(rows))


def _format_before_after(runs: Sequence[Sequence[float]]) -> str:
    """Format per-seed [before, after] fractions as "mean ± half-width -> mean ± half-width", in percent."""
    return " -> ".join(_format_percent(values) for values in zip(*runs, strict=True))


def _tabulate_import(metrics: list[dict[str, float]]) -> Table:
    """Tabulate the benchmark of importing comparisons, with one row per dict and the first one's keys as columns."""
    rows = tuple(tuple(f"{value:,}" for value in row.values()) for row in metrics)
    return Table("feedback_import", "Import of comparisons", tuple(metrics[0]), rows)


def _format_percent(values: Iterable[float]) -> str:
    """Format fractions as their mean in percent, followed by the 95 % half-width if there are several."""
    interval = estimate(100 * value for value in values)
    assert interval is not None
    return f"{interval.mean:.1f}" + ("" if interval.half is None else f" ± {interval.half:.1f}")


PARTS: dict[str, tuple[Callable[[], Any], Callable[[Any], Table]]] = {
    "feedback": (_measure_algorithms, _tabulate_algorithms),
    "feedback-import": (_measure_import, _tabulate_import),
    "feedback-exchange": (_measure_exchange, _tabulate_exchange),
    "feedback-few": (_measure_few_pairs, _tabulate_exchange),
    "feedback-selfplay": (_measure_with_selfplay, _tabulate_selfplay),
    "feedback-privacy": (_measure_privacy, _tabulate_privacy),
}
"""The measuring function and the table builder of each part, by its name in `symphony bench`."""
