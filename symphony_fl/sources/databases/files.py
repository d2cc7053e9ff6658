"""Recognition of SQLite files, and a consistent copy of one whose latest changes are in a journal."""

from __future__ import annotations

import os
import sqlite3
from contextlib import ExitStack, closing, suppress
from pathlib import Path

from symphony_fl.config.paths import is_postgres_url
from symphony_fl.data.errors import DataError
from symphony_fl.learning.executors.sql import Database
from symphony_fl.learning.executors.sql_functions import define_collations, list_collations
from symphony_fl.learning.skills.datasets.row_sets import Stamp, read_stamp
from symphony_fl.storage.temporary import temporary_folder

MAX_COPY_BYTES = 2 * 2**30
SUFFIXES = (".sqlite", ".sqlite3", ".db", ".db3")
_MAGIC = b"SQLite format 3\0"
_JOURNALS = ("-wal", "-journal")


def is_database(source: str) -> bool:
    """Return whether a source is a PostgreSQL URL, or an SQLite file by its suffix or its first bytes."""
    path = Path(source).expanduser()
    is_sqlite = not os.path.isdir(path) and (path.suffix.lower() in SUFFIXES or _read_magic(path) == _MAGIC)
    return is_sqlite or is_postgres_url(source)


def stamp_database(path: Path) -> Stamp:
    """Return the modification time and size of a database and of its journals, to detect changes."""
    return tuple(pair for file in (path, *_list_journals(path)) for pair in read_stamp(str(file)))


def prepare_file(path: Path, stack: ExitStack) -> Path:
    """Return a file with all committed rows of a database: the file itself, or else a copy within `stack`.

    The sandbox cannot take locks, so it would miss the rows that are still in a write-ahead log. An index in
    the order of an application's collation would miss rows too, and is rebuilt.

    Raises
    ------
    DataError
        The file is missing, is not an SQLite database, or needs a copy and is too large for one.
    """
    if not path.is_file():
        raise DataError(f"{path}: no such file; name an SQLite database")
    if _read_magic(path) != _MAGIC:
        raise DataError(
            f"{path}: not an SQLite database, or empty, encrypted or unreadable; "
            "load an SQL dump with: sqlite3 new.sqlite < dump.sql"
        )
    collations: set[str] = set()
    with suppress(sqlite3.Error), closing(Database.from_file(path).connect()) as connection:
        indexed = (
            "SELECT sql FROM sqlite_master WHERE tbl_name IN "
            "(SELECT tbl_name FROM sqlite_master WHERE type = 'index')"
        )
        collations = list_collations(" ".join(sql or "" for (sql,) in connection.execute(indexed)))
    if not (_list_journals(path) or collations):
        return path
    fix = f"close the program that uses it, or copy it with: sqlite3 {path.name} '.backup copy.sqlite'"
    if path.stat().st_size > MAX_COPY_BYTES:
        cause = (
            f"has indexes with the collation {min(collations)}; drop them in a copy"
            if collations
            else f"is in use; {fix}"
        )
        raise DataError(f"{path}: is larger than {MAX_COPY_BYTES >> 30} GB, and {cause}")
    copy = stack.enter_context(temporary_folder("symphony-db-")).path / path.name
    try:
        with (
            closing(sqlite3.connect(f"{path.resolve().as_uri()}?mode=ro", uri=True)) as source,
            closing(sqlite3.connect(copy)) as target,
        ):
            source.execute("BEGIN")  # fails at a writer's lock, for which `backup` would wait forever
            source.execute("SELECT count(*) FROM sqlite_master")
            source.backup(target)
            define_collations(target)
            target.executescript("".join(f'REINDEX "{name}";' for name in collations))
    except sqlite3.Error as error:
        raise DataError(f"{path}: {error}; {fix}") from None
    return copy


def _list_journals(path: Path) -> list[Path]:
    """Return the database's write-ahead log and rollback journal, where they exist and have a non-zero header."""
    journals = [Path(f"{path.resolve()}{suffix}") for suffix in _JOURNALS]
    return [journal for journal in journals if _read_magic(journal).strip(b"\0")]


def _read_magic(path: Path) -> bytes:
    """Return a file's first 16 bytes, or none if it is unreadable or not a regular file."""
    if not os.path.isfile(path):  # reading a pipe would consume it
        return b""
    try:
        with path.open("rb") as file:
            return file.read(len(_MAGIC))
    except OSError:
        return b""
