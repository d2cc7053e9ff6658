"""Warnings about comparisons whose runs did unequal work, and the traffic of their busiest agents."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from statistics import mean
from typing import Any

Run = Mapping[str, Any]
_CONSEQUENCES = {"rounds": "bytes", "samples": "accuracies"}


def describe_unequal_work(runs: Mapping[str, Sequence[Run]]) -> list[str]:
    """Return a warning if the named groups of runs differ in their round count, and one if in their sample count."""
    sentences = []
    for key, consequence in _CONSEQUENCES.items():
        names: dict[int, dict[str, None]] = {}
        for name, group in runs.items():
            for run in group:
                if run.get(key) is not None:
                    names.setdefault(int(run[key]), {})[name] = None
        if len(names) > 1:
            listed = "; ".join(f"{value:,} for {', '.join(names[value])}" for value in sorted(names))
            sentences.append(f"Unequal {key}, so {consequence} are not directly comparable: {listed}.")
    return sentences


def format_busiest(runs: Iterable[Run]) -> str:
    """Return the kilobytes that the busiest agent sent and received, averaged over runs; "-" if not recorded."""
    sizes = [run.get("bytes_busiest_agent") for run in runs]
    recorded = [size for size in sizes if size is not None]
    return f"{mean(recorded) / 1000:,.1f}" if recorded and recorded == sizes else "-"
