"""The progress of a simulation's evaluation, which its agents write and its server reads.

Each part of an evaluation (`clients/agents/shared_work.py`) has one file. The counts are only displayed, so a file
that cannot be written or read is skipped.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from symphony_fl.storage.folders import EVALUATIONS

SUFFIX = ".count"


def write_answer_count(folder: Path, key: str, part: int, answered: int, total: int) -> None:
    """Store how many tasks of a part are answered. `total` counts the tasks of all parts with that `key`."""
    with suppress(OSError):
        (folder / f"{key}-{part}{SUFFIX}").write_text(f"{answered} {total}\n")


def read_answer_counts(run: Path) -> tuple[int, int] | None:
    """Return the answered and all tasks of the evaluation that last advanced; None if there is none to read."""
    try:
        files = list((run / EVALUATIONS).rglob(f"*{SUFFIX}"))
        latest = max(files, key=lambda file: file.stat().st_mtime_ns)
        key = latest.name.rpartition("-")[0]
        answered = 0
        total = 0
        for file in latest.parent.glob(f"{key}-*{SUFFIX}"):
            count, total = map(int, file.read_text().split())
            answered += count
    except OSError, ValueError:  # no file, or one that an agent is replacing
        return None
    return answered, total
