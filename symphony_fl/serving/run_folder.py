"""Run lookup and progress checks, which need no heavy imports."""

from __future__ import annotations

from pathlib import Path

from symphony_fl.storage.folders import FolderError, list_run_folders
from symphony_fl.storage.versions import check_run_versions, read_result

ENDED = "capabilities.json"


def check_ended(folder: Path) -> Path:
    """Check that a run has ended, and return its folder.

    Raises
    ------
    FolderError
        There is no run, or it has not ended.
    """
    check_begun(folder)
    if not (folder / ENDED).is_file():
        raise FolderError(f"{folder}: the run has not finished (no {ENDED})")
    return folder


def check_begun(folder: Path) -> Path:
    """Check that a run has started, and return its folder. Raise FolderError otherwise."""
    for name, lacks in (
        ("recipe.json", "is not a run directory"),
        ("agents.json", "the run has not started"),
    ):
        if not (folder / name).is_file():
            raise FolderError(f"{folder}: {lacks} (no {name})")
    check_run_versions(folder)
    return folder


def is_completed(folder: Path) -> bool:
    """Return whether a run has ended without being interrupted or failing."""
    has_results = (folder / ENDED).is_file() and (folder / "result.json").is_file()
    return has_results and read_result(folder).get("status") != "failed"


def latest_run(runs: Path) -> Path:
    """Return the folder of the run that ended last.

    Raises
    ------
    FolderError
        None has ended.
    """
    ended = list_run_folders(ENDED, runs)
    if not ended:
        raise FolderError(f"{runs}: no run has ended; start one by: symphony run default")
    return max(ended, key=lambda folder: (folder / ENDED).stat().st_mtime)
