"""SQLite copies of sheets and of servers. They are persisted, so that all processes of a run read the same rows."""

from __future__ import annotations

import hashlib
import json
import sqlite3
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from filelock import FileLock

from symphony_fl.data.errors import DataError
from symphony_fl.learning.executors.sql import Database
from symphony_fl.sources.databases.files import is_database, stamp_database
from symphony_fl.sources.databases.postgres import copy_server
from symphony_fl.sources.databases.reading import Reading
from symphony_fl.sources.databases.sheets import copy_sheets, list_sheet_files
from symphony_fl.storage.folders import symphony_folder

MANIFEST = "_symphony_snapshot"  # a table with one JSON object


def locate_database(source: Path | str, reading: Reading, *, refresh: bool = False) -> Path:
    """Return the SQLite file of a path or a URL. Raises DataError.

    Sheets are copied again when they change, and a server only with `refresh`.
    """
    files = [] if isinstance(source, str) or is_database(str(source)) else list_sheet_files(source)
    if isinstance(source, Path) and not files:
        if source.is_dir():
            raise DataError(
                f"{source}: has no CSV, TSV or XLSX files; name a folder of tables, or an SQLite file"
            )
        return source
    identity = repr(
        (source if isinstance(source, str) else str(source.resolve()), reading.exclude, reading.reveal)
    )
    file = symphony_folder() / "snapshots" / f"{hashlib.sha256(identity.encode()).hexdigest()[:16]}.sqlite"
    file.parent.mkdir(0o700, parents=True, exist_ok=True)
    stamp = repr([(one.name, stamp_database(one)) for one in files])
    staging = file.with_suffix(".new")
    with FileLock(file.with_suffix(".lock")):
        if refresh or read_manifest(file).get("stamp") != stamp:
            try:
                staging.write_bytes(b"")
                with closing(sqlite3.connect(staging)) as target, target:
                    manifest = (
                        copy_sheets(files, target, reading)
                        if files
                        else copy_server(str(source), target, reading)
                    )
                    manifest["notes"].append(f"The local copy is {file}")
                    target.execute(
                        f"CREATE TABLE {MANIFEST} AS SELECT ? AS json",
                        [json.dumps(manifest | {"stamp": stamp})],
                    )
                staging.replace(file)
            except sqlite3.Error as error:
                raise DataError(f"{source}: cannot be copied to SQLite: {error}") from None
            finally:
                staging.unlink(missing_ok=True)
    return file


def read_manifest(file: Path) -> dict[str, Any]:
    """Return a snapshot's `stamp`, `notes` and a server's `tables`; nothing for a missing or an ordinary file."""
    with (
        suppress(sqlite3.Error, FileNotFoundError),
        closing(Database.from_file(file).connect()) as connection,
    ):
        return dict(json.loads(connection.execute(f"SELECT json FROM {MANIFEST}").fetchone()[0]))
    return {}
