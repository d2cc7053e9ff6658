"""Summaries of this user's runs, read without loading a recipe's components."""

from __future__ import annotations

import json
import time
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from symphony_fl.errors import printable
from symphony_fl.serving.run_folder import ENDED
from symphony_fl.storage.folders import FolderError, is_locked, list_run_folders, read_file, record_run

RECIPE = "recipe.json"
SEARCH_DEPTH = 4
MAX_LINE = 1000


@dataclass(frozen=True)
class RunSummary:
    """One run.

    Attributes
    ----------
    status : completed, failed, running or interrupted.
    updated : the time of its end or last progress, in seconds since the epoch.
    measure : the meaning of `before` and `after`, accuracy or reward.
    """

    folder: Path
    status: str
    updated: float
    model: str
    skills: tuple[str, ...]
    measure: str
    before: float | None
    after: float | None

    def format_time(self) -> str:
        """Format `updated` in local time."""
        return time.strftime("%Y-%m-%d %H:%M", time.localtime(self.updated))


def list_runs() -> list[RunSummary]:
    """Return all known runs, the most recently updated first."""
    return sorted(map(summarize_run, list_run_folders(RECIPE)), key=lambda run: -run.updated)


def summarize_run(folder: Path) -> RunSummary:
    """Summarize a run. Corrupt files leave their fields empty, so that one run cannot hide the others."""
    recipe = _read_object(folder / RECIPE)
    result = _read_object(folder / "result.json")
    model = ""
    skills = ()
    with suppress(LookupError, TypeError):
        model, skills = str(recipe["model"]["name"]), tuple(map(str, recipe["tasks"]["skills"]))  # type: ignore[assignment]
        model += "".join(f",{one['name']}" for one in recipe.get("cohorts", {"models": []})["models"])
    measure = "accuracy" if result.get("has_answers", True) else "reward"
    before, after = (result.get(f"{measure}_{moment}") for moment in ("before", "after"))
    return RunSummary(
        folder,
        str(result.get("status") or ("running" if is_locked(folder / "run.lock") else "interrupted")),
        _read_update_time(folder),
        model,
        skills,
        measure,
        before if isinstance(before, int | float) else None,
        after if isinstance(after, int | float) else None,
    )


def add_runs(root: Path) -> int:
    """Add the runs up to `SEARCH_DEPTH` levels below a directory to the user's known runs, and return their number.

    Raises FolderError if `root` is not a directory.
    """
    if not root.is_dir():
        raise FolderError(f"{root}: no such directory")
    patterns = ("*/" * depth + "history.jsonl" for depth in range(SEARCH_DEPTH + 1))
    files = (file for pattern in patterns for file in root.glob(pattern))
    folders = [file.parent for file in files if file.with_name(RECIPE).is_file()]
    for folder in folders:
        record_run(folder)
    return len(folders)


def describe_choice(folder: Path, *, is_default: bool) -> list[str]:
    """Return lines that tell the user the run that a command uses; for the default run, also a newer unfinished one."""
    run = summarize_run(folder)
    lines = [f"run {folder} ({run.model} on {', '.join(run.skills)}; {run.status} {run.format_time()})"]
    if is_default:
        lines[0] += "; --run selects another"
        newest = max(list_run_folders(RECIPE), key=_read_update_time, default=folder)
        if _read_update_time(newest) > run.updated:
            lines.append(f"note: the newer run {newest} has not finished")
    return [printable(line, MAX_LINE) for line in lines]


def _read_update_time(folder: Path) -> float:
    """Return the Unix time at which a run ended, or else last logged, or else was created; 0 without its files."""
    for name in (ENDED, "history.jsonl", RECIPE):
        with suppress(OSError):
            return (folder / name).stat().st_mtime
    return 0.0


def _read_object(file: Path) -> dict[str, Any]:
    """Return a file's JSON object; empty if the file is missing, corrupt or holds another type."""
    with suppress(OSError, ValueError, RecursionError):
        if isinstance(values := json.loads(read_file(file)), dict):
            return values
    return {}
