"""Stored results of runs, by job, arm and seed."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import numpy as np

from symphony_fl.storage.folders import write_atomically

DEFAULTS, ALTERNATIVE = "defaults", "alternative"
SINGLE = "one agent alone"
POOLED = "one pooled learner"
_FILE = "scorecard.json"

Record = dict[str, Any]


def read_records(folder: Path) -> list[Record]:
    """Return the runs that are recorded in a folder."""
    return list(json.loads((folder / _FILE).read_bytes())) if (folder / _FILE).exists() else []


def add_record(folder: Path, record: Record) -> None:
    """Store a record."""
    lines = ",\n".join(map(json.dumps, [*read_records(folder), record]))
    write_atomically(folder / _FILE, f"[\n{lines}\n]\n".encode())


def select_runs(records: list[Record], name: str, arm: str) -> list[Record]:
    """Return the records of one arm of a job."""
    return [one for one in records if (one["job"], one["arm"]) == (name, arm)]


def read_scores(records: list[Record], moment: str) -> dict[int, np.ndarray]:
    """Return by seed each test row's result `before` or `after`, averaged over the distinct adapters."""
    return {one["seed"]: np.mean([list(map(int, bits)) for bits in one[moment]], axis=0) for one in records}


def describe_time(run: Record) -> str:
    """Return a run's seed with its CPU minutes, or else with its elapsed minutes and cores."""
    if "cpu_minutes" in run:
        time = f"{run['cpu_minutes']:.0f} CPU"
    else:
        time = f"{run['minutes']:.0f} on {run['cores']}"
    if run.get("autocast"):
        time += " (bf16)"
    return f"{run['seed']}: {time}"


def write_rows(rows: Iterable[Mapping[str, Any]], file: Path) -> Path:
    """Write a job's rows as JSON lines, and return the file."""
    file.write_text("".join(f"{json.dumps(dict(row))}\n" for row in rows), encoding="utf-8")
    return file
