"""Differences between two sets of runs, paired by seed and, where the results allow it, by test row."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from symphony_fl.metrics.statistics import INTERVAL, Estimate, estimate, paired, paired_by_row, worded

Run = Mapping[str, Any]
NOISE = "within noise"


def collect_by_seed(runs: Iterable[Run], key: str) -> dict[int, Any]:
    """Return each run's value under `key` by its seed, skipping runs where it is missing or None."""
    return {run["seed"]: run[key] for run in runs if run.get(key) is not None}


def share_rows(runs: Sequence[Run]) -> bool:
    """Return whether all runs report each row's outcome on the same test rows."""
    kinds = {(run.get("test_rows"), len(run.get("solved_rows", ()))) for run in runs}
    return len(kinds) == 1 and kinds.pop()[1] > 1


def find_mismatch(runs: Sequence[Run]) -> str:
    """Return "model" or "task" if the runs differ in it, and otherwise "". Older results record less of both."""
    for key, name in (("model", "model"), ("task", "task"), ("skills", "task")):
        values = {str(run[key]) for run in runs if run.get(key)}
        if len(values) > 1:
            return name
        if key == "task" and all(run.get(key) for run in runs):
            break
    return ""


def estimate_accuracy_difference(runs: Sequence[Run], reference: Sequence[Run]) -> Estimate | None:
    """Estimate the final accuracy of `runs` minus that of `reference`, paired by seed and, if possible, by test row.

    Return None if they share no seed, or differ in task or model.
    """
    if find_mismatch([*runs, *reference]):
        return None
    if share_rows([*runs, *reference]):
        return paired_by_row(collect_by_seed(runs, "solved_rows"), collect_by_seed(reference, "solved_rows"))
    return paired(collect_by_seed(runs, "accuracy_after"), collect_by_seed(reference, "accuracy_after"))


def format_accuracy_difference(runs: Sequence[Run], reference: Sequence[Run]) -> str:
    """Format the paired difference in accuracy, or the reason why there is none."""
    mismatch = find_mismatch([*runs, *reference]) if reference else ""
    return (
        f"other {mismatch}" if mismatch else format_difference(estimate_accuracy_difference(runs, reference))
    )


def format_difference(difference: Estimate | None) -> str:
    """Format a difference, with a remark if its interval includes zero."""
    is_noise = (
        difference is not None and difference.half is not None and abs(difference.mean) <= difference.half
    )
    return worded(difference, "+.3f") + (f" ({NOISE})" if is_noise else "")


def format_loss(runs: Sequence[Run], reference: Sequence[Run] = ()) -> str:
    """Format the mean held-out loss, and its paired difference from `reference`."""
    losses = collect_by_seed(runs, "loss_after")
    reference = () if find_mismatch([*runs, *reference]) else reference
    mean = estimate(losses.values())
    difference = paired(losses, collect_by_seed(reference, "loss_after"))
    if mean is None:
        return "-"
    return f"{mean.mean:.3f}" + ("" if difference is None else f"; {format_difference(difference)}")


def describe_intervals(groups: Sequence[Sequence[Run]]) -> str:
    """Return the footnote that explains the ± intervals of a table with one row per group of completed runs."""
    by_row = len(groups) > 1 and share_rows([run for group in groups for run in group])
    if max(map(len, groups), default=0) < 2:
        if by_row:
            return f"± is the {INTERVAL} over the test rows; a single seed omits the variation between seeds."
        return "a single seed gives no confidence interval."
    if by_row:
        pairing = "; differences in accuracy are paired by seed and test row, and their intervals cover both"
    else:
        pairing = "; differences are paired by seed" if len(groups) > 1 else ""
    return f"± is the {INTERVAL} over seeds{pairing}."
