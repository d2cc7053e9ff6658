"""Control questions about a bundled database. They show whether generated questions made a model worse at others."""

from __future__ import annotations

import hashlib
import sqlite3
from contextlib import closing
from pathlib import Path

import yaml
from filelock import FileLock

from symphony_fl.storage.folders import symphony_folder


def load_control() -> tuple[Path, dict[str, str]]:
    """Return the database's file, which is written on first use, and the query for each question."""
    control = yaml.safe_load(Path(__file__).with_suffix(".yaml").read_text(encoding="utf-8"))
    version = hashlib.sha256(control["script"].encode()).hexdigest()[:8]
    file = symphony_folder() / "snapshots" / f"control-{version}.sqlite"
    file.parent.mkdir(0o700, parents=True, exist_ok=True)
    with FileLock(file.with_suffix(".lock")):
        if not file.exists():
            (staging := file.with_suffix(".new")).write_bytes(b"")
            with closing(sqlite3.connect(staging)) as database:
                database.executescript(control["script"])
            staging.replace(file)
    return file, control["questions"]
