"""Warnings about a finished run that ended below its start, or did not learn."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from symphony_fl.errors import printable
from symphony_fl.metrics.baselines import list_baseline_warnings
from symphony_fl.metrics.cohorts import list_cohort_warnings
from symphony_fl.metrics.privacy import list_privacy_warnings

SIGNIFICANCE = 0.05  # of one agent's loss, which the mean over the agents can hide
MIN_FIELD_LOSS = 0.1  # a field or tool has few rows, so smaller changes are common
MAX_NAMED_FIELDS = 3


def describe_regressions(result: Mapping[str, Any]) -> list[str]:
    """Return the warnings that precede a run's summary, from its result.json."""
    measures = {
        "accuracy": "held-out accuracy",
        "reward": "held-out reward",
        "earlier": "the earlier task's score",
    }
    if not result.get("has_answers", True):  # its accuracy is the rescaled reward
        del measures["accuracy"]
    lines = []
    for key, name in measures.items():
        before = result.get(f"{key}_before")
        after = result.get(f"{key}_after")
        if before is not None and after is not None and round(after, 3) < round(before, 3):
            fix = "; train on its rows and the new ones together" if key == "earlier" else ""
            lines.append(f"worse than at the start: {name} fell from {before:.3f} to {after:.3f}{fix}")
    paired = {} if lines else result.get("paired", {})
    if worse := [
        n for n, rows in paired.items() if rows["lost"] > rows["gained"] and rows["p_value"] < SIGNIFICANCE
    ]:
        lines.append(f"worse than at the start: agent {', '.join(worse)} solves fewer held-out tasks")
    lines += _list_field_warnings(result)
    if missed := result.get("missed_rounds"):
        lines.append(
            f"agent {', '.join(missed)} reported no training in {'up to ' * (len(missed) > 1)}"
            f"{max(missed.values())} of {result['rounds']} rounds; see the run's log"
        )
    if result.get("best_rounds") == [0]:
        lines.append("training made validation worse, so the result is the initial adapter")
    if result.get("completions", {}).get("uncalled_tools"):
        lines.append(
            "an environment that often fails has a tool that no test episode called; read the episodes with "
            "`symphony report`, and if the tool is needed, train longer or with another seed"
        )
    if result.get("stopped_by") == "divergence":
        lines.append("training diverged; lower learner.learning_rate")
    if result.get("stopped_by") == "time":
        lines.append(
            "the time limit ended training before its last round; finish it with "
            "`symphony resume RUN limits.minutes=0`"
        )
    if result.get("earlier_unavailable"):
        lines.append("forgetting was not checked: the earlier run's data or reward could not be loaded")
    return (
        lines + list_baseline_warnings(result) + list_cohort_warnings(result) + list_privacy_warnings(result)
    )


def _list_field_warnings(result: Mapping[str, Any]) -> list[str]:
    """Return a warning about the fields or tools whose score fell, which the mean can hide."""
    before = result.get("fields_before", {})
    after = result.get("fields", {})
    losses = {name: round(before[name] - after[name], 3) for name in after if name in before}
    names = [name for name, loss in losses.items() if loss >= MIN_FIELD_LOSS]
    if not names:
        return []
    names.sort(key=lambda name: -losses[name])
    parts = [
        f"{printable(name, 80)} fell from {before[name]:.2f} to {after[name]:.2f}"
        for name in names[:MAX_NAMED_FIELDS]
    ]
    if len(names) > len(parts):
        parts.append(f"and {len(names) - len(parts)} more")
    return [f"worse than at the start: {', '.join(parts)}"]
