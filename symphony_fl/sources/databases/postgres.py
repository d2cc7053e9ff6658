"""A PostgreSQL server: a sample of its tables for training, and read-only queries for answers."""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from decimal import Decimal
from typing import Any

import networkx as nx

from symphony_fl.config.paths import name_password_variable
from symphony_fl.data.errors import DataError
from symphony_fl.data.names import list_names
from symphony_fl.errors import get_first_line
from symphony_fl.learning.executors.sql_catalogue import quote
from symphony_fl.learning.executors.sql_functions import Cell
from symphony_fl.learning.executors.sql_guard import Row, SqlError, SqlLimits, fetch_rows
from symphony_fl.sources.databases.reading import Reading

SNAPSHOT_ROWS = 5000  # of a table, besides those that other sampled rows refer to
SNAPSHOT_CHARS = 10_000  # a longer cell is copied as NULL
SNAPSHOT_SECONDS = 60.0  # per table
_TYPES = {  # SQLite's type, and the expression that gives a value as SQLite would hold it
    **dict.fromkeys(("int2", "int4", "int8"), ("INTEGER", "{}")),
    **dict.fromkeys(("float8", "numeric"), ("REAL", "{}")),
    **dict.fromkeys(("float4", "money"), ("REAL", "CAST({} AS numeric)")),
    **dict.fromkeys(("text", "varchar", "uuid"), ("TEXT", "{}")),
    **dict.fromkeys(("timestamp", "timestamptz"), ("TEXT", "left(CAST({} AS text), 19)")),
    "bool": ("INTEGER", "CAST({} AS int)"),
}
_COLUMNS = """
SELECT relname, nspname, attname, coalesce(base.typname, own.typname)
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace JOIN pg_attribute ON attrelid = c.oid
JOIN pg_type own ON own.oid = atttypid LEFT JOIN pg_type base ON base.oid = own.typbasetype
WHERE relkind IN ('r', 'p', 'v', 'm') AND NOT relispartition AND attnum > 0 AND nspname = ANY(current_schemas(false))
AND pg_table_is_visible(c.oid) AND has_column_privilege(c.oid, attnum, 'SELECT') ORDER BY c.oid, attnum"""
_NAMES = """
ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = {0} AND attnum = ANY({1})
ORDER BY array_position({1}, attnum))"""
_KEYS = f"""
SELECT c.relname, {_NAMES.format("conrelid", "conkey")}, p.relname, {_NAMES.format("confrelid", "confkey")}
FROM pg_constraint k JOIN pg_class c ON c.oid = conrelid LEFT JOIN pg_class p ON p.oid = confrelid
WHERE pg_table_is_visible(c.oid) AND (contype = 'p' OR pg_table_is_visible(p.oid)) ORDER BY k.oid"""
_OTHER_SCHEMAS = """
SELECT DISTINCT table_schema FROM information_schema.tables
WHERE table_schema <> ALL(current_schemas(true)) AND table_schema <> 'information_schema' ORDER BY 1"""


@contextmanager
def _connect(url: str, seconds: float) -> Iterator[Any]:
    """Yield a read-only transaction that is never committed, with a timeout per statement. Raises DataError."""
    try:
        import psycopg
    except ImportError:
        raise DataError(
            f"{url}: needs the PostgreSQL driver; install it with: pip install 'psycopg[binary]'"
        ) from None
    options: dict[str, Any] = {
        name: os.environ.get(name_password_variable(url, name)) for name in ("password", "sslpassword")
    }
    options |= {"client_encoding": "utf8", "connect_timeout": None if "connect_timeout=" in url else 10}
    try:
        with closing(psycopg.connect(f"postgresql://{url.partition('://')[2]}", **options)) as connection:
            connection.read_only = True
            connection.isolation_level = psycopg.IsolationLevel.REPEATABLE_READ
            connection.execute(
                f"SET LOCAL statement_timeout = {round(1000 * seconds)}; SET LOCAL TimeZone = UTC; "
                "SET LOCAL DateStyle = ISO; SET LOCAL standard_conforming_strings = on"
            )
            yield connection
    except psycopg.Error as error:
        hint = ""
        if "password" in str(error):
            hint = "; passwords are never stored, so set PGPASSWORD or use ~/.pgpass"
        raise DataError(f"{url}: {get_first_line(error)}{hint}") from None


def query_server(url: str, sql: str, limits: SqlLimits) -> list[Row]:
    """Run one translated query. Raises SqlError if it fails, and DataError if the server is unavailable."""
    with _connect(url, limits.seconds) as connection:
        try:
            with closing(connection.cursor().stream(sql)) as rows:  # accepts only a single statement
                return list(fetch_rows((tuple(map(_convert_cell, row)) for row in rows), limits))
        except connection.Error as error:
            if connection.broken:
                raise
            raise SqlError(
                "time" if error.sqlstate == "57014" else "invalid", get_first_line(error)
            ) from None


def copy_server(url: str, target: sqlite3.Connection, reading: Reading) -> dict[str, Any]:
    """Copy the keys and a sample of the tables on the search path, and return the manifest. Raises DataError.

    The manifest's `tables` hold each table's qualified `name`, and the type and expression of its `columns`.
    """
    tables: dict[str, dict[str, Any]] = {}
    with _connect(url, SNAPSHOT_SECONDS) as connection:
        for table, space, column, kind in connection.execute(_COLUMNS):
            declared, form = _TYPES.get(kind, ("TEXT", "CAST({} AS text)"))
            is_hidden = reading.excludes(table, column) or reading.is_secret(table, column)
            entry = tables.setdefault(table, {"name": f"{quote(space)}.{quote(table)}", "columns": {}})
            entry["columns"][column] = declared, "NULL" if is_hidden else form.format(quote(column))
        notes = [f"Training reads a sample of {SNAPSHOT_ROWS:,} rows per table; answers run on the server"]
        if others := [name for (name,) in connection.execute(_OTHER_SCHEMAS)]:
            notes.append(
                f"Other schemas need ?options=-csearch_path%3DNAME in the URL: {list_names(others, 5)}"
            )
        readable = {(table, column) for table in tables for column in tables[table]["columns"]}
        keys = [
            (child, owns, parent, targets)
            for child, owns, parent, targets in connection.execute(_KEYS)
            if {*((child, one) for one in owns), *((parent, one) for one in targets)} <= readable
        ]
        graph = nx.DiGraph((parent, child) for child, _, parent, _ in keys if parent)
        for table, entry in tables.items():
            graph.add_node(table)
            parts = [f"{quote(column)} {declared}" for column, (declared, _) in entry["columns"].items()]
            for _, owns, parent, targets in (key for key in keys if key[0] == table):
                reference = (
                    f" REFERENCES {quote(parent)} ({', '.join(map(quote, targets))})" if parent else ""
                )
                parts.append(
                    f"{'FOREIGN' if parent else 'PRIMARY'} KEY ({', '.join(map(quote, owns))}){reference}"
                )
            target.execute(f"CREATE TABLE {quote(table)} ({', '.join(parts)})")
        for table in (
            one for one in nx.dfs_postorder_nodes(graph) if not reading.excludes(one, "")
        ):  # children first
            try:
                with connection.transaction():
                    _copy_rows(connection, target, table, tables[table], keys)
            except connection.Error as error:
                if connection.broken:
                    raise
                notes.append(f"warning: no rows of {table!r} were copied: {get_first_line(error)}")
    return {"tables": tables, "notes": notes}


def _copy_rows(
    connection: Any, target: sqlite3.Connection, table: str, entry: dict[str, Any], keys: list[Any]
) -> None:
    """Copy a table's last rows by primary key, and those that copied rows refer to, so that joins find them."""
    from psycopg.sql import quote as quote_value

    cells = [
        f"CASE WHEN length(CAST({sql} AS text)) <= {SNAPSHOT_CHARS} THEN {sql} END"
        for _, sql in entry["columns"].values()
    ]
    select = f"SELECT {', '.join(cells)} FROM {entry['name']}"
    order = ""
    parts = []
    for child, owns, parent, targets in keys:
        if child == table and not parent:
            order = f"ORDER BY {', '.join(f'{quote(one)} DESC' for one in owns)}"
        elif parent == table and len(owns) == 1:
            used = target.execute(f"SELECT DISTINCT {quote(owns[0])} FROM {quote(child)}")
            if values := ", ".join(quote_value(value, connection) for (value,) in used):
                parts.append(f" UNION {select} WHERE {quote(targets[0])} IN ({values})")
    rows = connection.execute(f"({select} {order} LIMIT {SNAPSHOT_ROWS}){''.join(parts)}")
    insert = f"INSERT OR IGNORE INTO {quote(table)} VALUES ({', '.join('?' * len(cells))})"
    target.executemany(insert, (tuple(map(_convert_cell, row)) for row in rows))


def _convert_cell(value: Any) -> Cell:
    """Return a driver's value as a number, a text or None."""
    if isinstance(value, Decimal):
        return int(value) if value.as_tuple().exponent == 0 and abs(value) < 2**63 else float(value)
    return value if isinstance(value, int | float | None) else str(value)
