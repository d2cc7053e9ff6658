"""Definitions of tables and views, read from a trusted connection. The sandbox hides SQLite's catalogue."""

from __future__ import annotations

import sqlite3
from dataclasses import dataclass


@dataclass(frozen=True)
class Entry:
    """A table or a view as the catalogue describes it."""

    columns: list[str]
    primary: list[str]
    foreign: list[tuple[str, list[str], list[str | None]]]  # parent, own columns, the parent's columns
    view: str = ""  # its CREATE statement


def quote(name: str) -> str:
    """Return a name in double quotes."""
    return '"' + name.replace('"', '""') + '"'


def fold_name(name: str) -> str:
    """Return a name as SQLite compares it: with only its ASCII letters in lower case."""
    return name.encode().lower().decode()


def read_entry(connection: sqlite3.Connection, name: str) -> Entry:
    """Read a table's columns and keys. An unknown table has no columns."""
    columns = connection.execute("SELECT name, pk FROM pragma_table_xinfo(?)", [name]).fetchall()
    keys: dict[int, tuple[str, list[str], list[str | None]]] = {}
    listed = 'SELECT id, "table", "from", "to" FROM pragma_foreign_key_list(?) ORDER BY id DESC, seq'
    for key, parent, source, target in connection.execute(listed, [name]):
        _, owns, targets = keys.setdefault(key, (parent, [], []))
        owns.append(source)
        targets.append(target)
    primary = [column for column, position in sorted(columns, key=lambda pair: pair[1]) if position]
    defined = "SELECT max(sql) FROM sqlite_master WHERE type = 'view' AND name = ? COLLATE NOCASE"
    view = connection.execute(defined, [name]).fetchone()[0] or ""
    return Entry([column for column, _ in columns], primary, list(keys.values()), view)
