"""A label run's result beside its cheap baselines."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

MAX_CONSTANT = 0.4  # share of identical answers, beyond that of the commonest gold label


def describe_baselines(result: Mapping[str, Any], subject: str = "this model") -> list[tuple[str, str]]:
    """Return summary lines with the baselines, and a note if the linear classifier beats the run."""
    if not _has_baselines(result):
        return []
    commonest = result["baseline_commonest"]
    linear = result["baseline_linear"]
    lines = [("baselines", f"commonest label {commonest:.3f}, linear classifier {linear:.3f}")]
    if round(linear, 3) > round(max(result["accuracy_after"], commonest), 3):
        advice = "train longer, or see examples/flower-classifier"
        lines.append(("note", f"a linear classifier, fitted in seconds, beats {subject}; {advice}"))
    return lines


def list_baseline_warnings(result: Mapping[str, Any]) -> list[str]:
    """Return a warning if the model mostly gives one answer, or does no better than that would."""
    if not _has_baselines(result):
        return []
    fix = "train longer, or lower learner.learning_rate"
    if result.get("completions", {}).get("constant", 0.0) >= MAX_CONSTANT:
        return [f"the model gives one answer to far more rows than any label has; {fix}"]
    accuracy = round(result["accuracy_after"], 3)
    commonest = round(result["baseline_commonest"], 3)
    if accuracy <= commonest and accuracy < 1:
        return [f"no better than giving every row the commonest label, which scores {commonest:.3f}; {fix}"]
    return []


def _has_baselines(result: Mapping[str, Any]) -> bool:
    return all(
        result.get(key) is not None for key in ("baseline_commonest", "baseline_linear", "accuracy_after")
    )
