"""SQLite copies of sheets and of servers. They are persisted, so that all processes of a run read the same rows."""

from __future__ import annotations

import hashlib
import json
import sqlite3
from collections import Counter
from contextlib import closing, suppress
from pathlib import Path
from typing import Any

from filelock import FileLock

from symphony_fl.data.errors import DataError
from symphony_fl.learning.executors.sql import Database
from symphony_fl.learning.executors.sql_catalogue import quote, read_entry
from symphony_fl.sources.databases.files import is_database, stamp_database
from symphony_fl.sources.databases.keys import is_key_name
from symphony_fl.sources.databases.names import list_forms, spell_name, strip_affixes
from symphony_fl.sources.databases.postgres import copy_server
from symphony_fl.sources.databases.reading import Reading, parse_key
from symphony_fl.sources.databases.sheets import copy_sheets, list_sheet_files
from symphony_fl.storage.folders import symphony_folder

MANIFEST = "_symphony_snapshot"  # a table of JSON objects: the manifest, then a server's values by table
_SHEETS_VERSION = 3  # sheets are copied again when the rules for their cells change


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
    if reading.foreign_keys:
        identity += repr(reading.foreign_keys)
    file = symphony_folder() / "snapshots" / f"{hashlib.sha256(identity.encode()).hexdigest()[:16]}.sqlite"
    file.parent.mkdir(0o700, parents=True, exist_ok=True)
    stamp = repr([(one.name, stamp_database(one)) for one in files])
    if files:
        stamp += f" {_SHEETS_VERSION}"
    staging = file.with_suffix(".new")
    with FileLock(file.with_suffix(".lock")):
        if refresh or read_manifest(file).get("stamp") != stamp:
            try:
                staging.write_bytes(b"")
                with closing(sqlite3.connect(staging)) as target, target:
                    if files:
                        manifest = copy_sheets(files, target, reading)
                    else:
                        manifest = copy_server(str(source), target, reading)
                    manifest["notes"].append(f"The local copy is {file}")
                    _index_keys(target, reading)
                    _write_manifest(target, manifest | {"stamp": stamp})
                staging.replace(file)
            except sqlite3.Error as error:
                raise DataError(f"{source}: cannot be copied to SQLite: {error}") from None
            finally:
                staging.unlink(missing_ok=True)
    return file


def _index_keys(target: sqlite3.Connection, reading: Reading) -> None:
    """Index the declared keys, and the columns whose names may make them inferred ones."""
    tables = [name for (name,) in target.execute("SELECT name FROM sqlite_master WHERE type = 'table'")]
    entries = {table: read_entry(target, table) for table in tables}
    columns = {table: entry.columns for table, entry in entries.items()}
    key_names = {form for words in strip_affixes(tables).values() for form in list_forms(words)}
    uses = Counter(name for names in columns.values() for name in names)
    key_names |= {spell_name(first) for first, *_ in columns.values() if uses[first] > 1}
    keys: set[tuple[str, ...]] = set()
    for table, entry in entries.items():
        keys |= {
            (table, name) for name in entry.columns if is_key_name(name) or spell_name(name) in key_names
        }
        keys |= {(table, *owns) for _, owns, _ in entry.foreign}
    for text in reading.foreign_keys:
        if link := parse_key(text, columns):
            keys |= {(link.child, *link.columns), (link.parent, *link.targets)}
    for index, (table, *names) in enumerate(sorted(keys)):
        if len(tables) > 1 and names != entries[table].primary:
            target.execute(
                f"CREATE INDEX {MANIFEST}_{index} ON {quote(table)} ({', '.join(map(quote, names))})"
            )


def _write_manifest(target: sqlite3.Connection, manifest: dict[str, Any]) -> None:
    values = manifest.pop("values", {})
    objects = [manifest, *({"table": table, "values": cells} for table, cells in values.items())]
    target.execute(f"CREATE TABLE {MANIFEST} (json)")
    target.executemany(f"INSERT INTO {MANIFEST} VALUES (?)", [[json.dumps(one)] for one in objects])


def read_server_values(file: Path, table: str) -> dict[str, list[str]]:
    """Return by column the distinct texts of a server's table, if the copy holds only a sample of its rows."""
    with closing(Database.from_file(file).connect()) as connection:
        query = f"SELECT json FROM {MANIFEST} WHERE json_extract(json, '$.table') = ?"
        row = connection.execute(query, [table]).fetchone()
    return dict(json.loads(row[0])["values"]) if row else {}


def read_manifest(file: Path) -> dict[str, Any]:
    """Return a snapshot's `stamp`, `notes` and a server's `tables`; nothing for a missing or an ordinary file."""
    with (
        suppress(sqlite3.Error, FileNotFoundError),
        closing(Database.from_file(file).connect()) as connection,
    ):
        return dict(json.loads(connection.execute(f"SELECT json FROM {MANIFEST}").fetchone()[0]))
    return {}
