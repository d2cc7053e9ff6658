"""A run's results by base model, and the fate of the solutions that its cohorts exchanged."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from statistics import fmean
from typing import Any

from symphony_fl.metrics.history import History

SOLUTIONS = "solutions/"
_REASONS = {
    "wrong": "failed the receiver's judge; a peer is dishonest or has another judge",
    "unknown": "were for rows that the receiver does not hold as public training rows",
}


def summarize_cohorts(history: History, agents: Mapping[str, Sequence[int]]) -> dict[str, Any]:
    """Return the result's items about the `agents` of each model, and the counts of solutions."""
    sent = history.total("bytes/sent")
    last = max(history.rounds("evaluate"), default=0)
    cohorts: dict[str, dict[str, Any]] = {}
    for model, members in agents.items():
        cohorts[model] = {"agents": members, "bytes_sent": fmean(sent.get(one, 0.0) for one in members)}
        for moment, round in (("before", 0), ("after", last)):
            events = [event for event in history.list_scored(round) if event.agent in members]
            cohorts[model][moment] = fmean(one.metrics["accuracy/mean"] for one in events) if events else None
    counts = history.sum_by_prefix(SOLUTIONS)
    return {key: dict(value) for key, value in (("cohorts", cohorts), ("solutions", counts)) if value}


def describe_cohorts(result: Mapping[str, Any]) -> list[tuple[str, str]]:
    """Return a summary line for each model, and one for the solutions."""
    lines = []
    for model, one in result.get("cohorts", {}).items():
        scores = " to ".join("-" if one[key] is None else f"{one[key]:.3f}" for key in ("before", "after"))
        agents = "this device" if "member" in result else f"agent {', '.join(map(str, one['agents']))}"
        lines.append(
            ("cohort", f"{model} ({agents}): score {scores}, {one['bytes_sent']:,.0f} bytes sent per agent")
        )
    if counts := result.get("solutions"):
        lines.append(
            ("solutions", ", ".join(f"{name.replace('_', ' ')} {n:,}" for name, n in counts.items()))
        )
    return lines


def list_cohort_warnings(result: Mapping[str, Any]) -> list[str]:
    """Return warnings about a cohort that got worse, which the mean can hide, and about dropped solutions."""
    cohorts = result.get("cohorts", {})
    counts = result.get("solutions", {})
    return [
        f"worse than at the start: {model} fell from {one['before']:.3f} to {one['after']:.3f}"
        for model, one in cohorts.items()
        if len(cohorts) > 1 and None not in one.values() and round(one["after"], 3) < round(one["before"], 3)
    ] + [f"{counts[name]:,} received solutions {text}" for name, text in _REASONS.items() if counts.get(name)]
