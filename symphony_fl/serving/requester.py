"""The state directory of a run's or a device's requester: its key, its ledger and the gateway's database."""

from __future__ import annotations

import json
import shutil
import sqlite3
import tempfile
from contextlib import closing, suppress
from pathlib import Path

from symphony_fl.identity.key_file import KEY_FILE
from symphony_fl.society.ledger.copies import LEDGER_FILE
from symphony_fl.storage.folders import closed_folder

REQUESTER = "requester"
STORE_FILE = "requests.db"
CORRECTIONS = "corrections"  # a folder, of tool calls


def requester_home(run: Path) -> Path:
    """Return the requester's directory within a run's or device's folder, creating it as private if needed.

    That of a run from `symphony teach` starts as a copy of the earlier run's, so people keep their tokens and requests.
    """
    home = run / REQUESTER
    if not home.exists() and (earlier := _find_earlier_home(run)):
        with tempfile.TemporaryDirectory(dir=run) as scratch:
            copy = closed_folder(Path(scratch) / REQUESTER)
            shutil.copy(earlier / KEY_FILE, copy)
            for name in (LEDGER_FILE, STORE_FILE):
                if (earlier / name).is_file():
                    _copy_database(earlier / name, copy / name)
            if (earlier / CORRECTIONS).is_dir():
                shutil.copytree(earlier / CORRECTIONS, copy / CORRECTIONS)
            with suppress(OSError):  # another process was first
                copy.rename(home)
    return closed_folder(home)


def _find_earlier_home(run: Path) -> Path | None:
    """Return the requester's directory of the nearest run whose feedback this one has inherited, if any."""
    seen = set()
    while run not in seen and (recipe := run / "recipe.json").is_file():
        seen.add(run)
        values = json.loads(recipe.read_bytes())
        source = values.get("feedback", {}).get("source", {})
        examples = [Path(rows.get("questions", "")) for rows in values.get("tasks", {}).get("rows", ())]
        if source.get("name") == "run":
            run = Path(source["path"]).expanduser()
        elif examples and examples[0].parent.name == REQUESTER:
            run = examples[0].parents[1]
        else:
            break
        if (run / REQUESTER / KEY_FILE).is_file():
            return run / REQUESTER
    return None


def _copy_database(source: Path, target: Path) -> None:
    """Copy an SQLite database that a gateway may have open."""
    with closing(sqlite3.connect(source)) as old, closing(sqlite3.connect(target)) as new:
        old.backup(new)
