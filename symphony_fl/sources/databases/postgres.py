"""A PostgreSQL server: a sample of its tables for training, and read-only queries for answers."""

from __future__ import annotations

import os
import sqlite3
from collections import defaultdict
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
from symphony_fl.sources.databases.reading import Reading, parse_key

SNAPSHOT_ROWS = 5000  # of a table, besides those that other sampled rows refer to
SNAPSHOT_CHARS = 10_000  # a longer cell is copied as NULL
SNAPSHOT_SECONDS = 60.0  # per table
LISTED_VALUES = 20_000  # most frequent texts of a sampled table's column that a prompt can show
LISTED_CHARS = 60
LISTING_SECONDS = 10.0  # per column
NATIVE_TYPES = ("enum", "interval", "citext", "inet", "cidr")  # text in the copy, but compared otherwise
_TEXT_TYPES = ("text", "varchar", "bpchar", "citext", "enum")
_TYPES = {  # SQLite's type, and the expression that gives a value as SQLite would hold it
    **dict.fromkeys(("int2", "int4", "int8"), ("INTEGER", "{}")),
    **dict.fromkeys(("float8", "numeric"), ("REAL", "{}")),
    **dict.fromkeys(("float4", "money"), ("REAL", "CAST({} AS numeric)")),
    **dict.fromkeys(("text", "varchar", "uuid"), ("TEXT", "{}")),
    **dict.fromkeys(("timestamp", "timestamptz"), ("TEXT", "left(CAST({} AS text), 19)")),
    "bool": ("INTEGER", "CAST({} AS int)"),
}
_COLUMNS = """
SELECT relname, nspname, attname, relkind IN ('v', 'm'),
CASE coalesce(base.typtype, own.typtype) WHEN 'e' THEN 'enum' ELSE coalesce(base.typname, own.typname) END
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
_OMITTED = """
SELECT nspname || '.' || relname, CASE WHEN nspname <> ALL(current_schemas(false)) THEN 'not on the search path'
WHEN NOT pg_table_is_visible(c.oid) THEN 'an earlier schema has the same name'
WHEN relkind = 'f' THEN 'foreign tables; create a view of each'
WHEN NOT has_any_column_privilege(c.oid, 'SELECT') THEN 'the role needs GRANT SELECT' END
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace WHERE relkind IN ('r', 'p', 'v', 'm', 'f')
AND NOT relispartition AND nspname !~ '^(pg_|information_schema$)' ORDER BY 1"""
_VIEW_INPUTS = """
SELECT DISTINCT v.relname, t.relname, attname FROM pg_rewrite r JOIN pg_class v ON v.oid = ev_class
JOIN pg_depend ON classid = 'pg_rewrite'::regclass AND objid = r.oid AND refclassid = 'pg_class'::regclass
JOIN pg_class t ON t.oid = refobjid JOIN pg_attribute ON attrelid = t.oid AND refobjsubid IN (0, attnum)
WHERE v.relkind IN ('v', 'm') AND t.oid <> v.oid AND attnum > 0
AND v.relnamespace NOT IN ('pg_catalog'::regnamespace, 'information_schema'::regnamespace)"""
_OTHER_SCHEMAS = """
SELECT DISTINCT table_schema FROM information_schema.tables
WHERE table_schema <> ALL(current_schemas(true)) AND table_schema <> 'information_schema' ORDER BY 1"""


@contextmanager
def _connect(url: str, seconds: float) -> Iterator[Any]:
    """Yield a read-only transaction that is never committed, with a timeout per statement. Raises DataError."""
    try:
        import psycopg
        from psycopg.types.string import TextLoader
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
            connection.adapters.register_loader("interval", TextLoader)  # a timedelta has no months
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

    The manifest's `tables` are those of `read_tables`, and its `values` the texts of sampled tables by column.
    """
    notes = [f"Training reads a sample of {SNAPSHOT_ROWS:,} rows per table; answers run on the server"]
    values = {}
    with _connect(url, SNAPSHOT_SECONDS) as connection:
        tables = _describe_tables(connection, reading)
        if views := sorted(_find_revealing_views(connection, reading) & tables.keys()):
            notes.append(f"Left out (reads a hidden column): {list_names(views, 10)}")
            tables = {table: entry for table, entry in tables.items() if table not in views}
        notes += _list_omitted(connection)
        keys = _read_keys(connection, tables, reading)
        graph = nx.DiGraph((parent, child) for child, _, parent, _ in keys if parent)
        for table, entry in tables.items():
            graph.add_node(table)
            target.execute(_declare_table(table, entry, keys))
        for table in nx.dfs_postorder_nodes(graph):  # children first
            if not reading.excludes(table, ""):
                with _warn_of_failure(connection, notes, f"no rows of {table!r} were copied"):
                    _copy_rows(connection, target, table, tables[table], keys)
        connection.execute(f"SET LOCAL statement_timeout = {round(1000 * LISTING_SECONDS)}")
        for table, entry in tables.items():
            (size,) = target.execute(f"SELECT count(*) FROM {quote(table)}").fetchone()
            if size >= SNAPSHOT_ROWS:
                values[table] = _list_values(connection, entry, notes)
    views = [table for table, entry in tables.items() if entry["is_view"]]
    return {"tables": tables, "views": views, "values": values, "notes": notes}


def read_tables(url: str, reading: Reading) -> dict[str, Any]:
    """Return each table's qualified `name`, the server's `types`, and its `columns` as in `_TYPES`."""
    with _connect(url, SNAPSHOT_SECONDS) as connection:
        return _describe_tables(connection, reading)


def _describe_tables(connection: Any, reading: Reading) -> dict[str, Any]:
    tables: dict[str, Any] = {}
    for table, space, column, is_view, kind in connection.execute(_COLUMNS):
        declared, form = _TYPES.get(kind, ("TEXT", "CAST({} AS text)"))
        if reading.excludes(table, column) or reading.is_secret(table, column):
            form = "NULL"
        name = f"{quote(space)}.{quote(table)}"
        entry = tables.setdefault(table, {"name": name, "is_view": is_view, "columns": {}, "types": {}})
        entry["columns"][column] = declared, form.format(quote(column))
        entry["types"][column] = kind
    return tables


def _find_revealing_views(connection: Any, reading: Reading) -> set[str]:
    """Return the views that read an excluded or secret column, directly or through other views."""
    graph = nx.DiGraph()
    direct = set()
    for view, table, column in connection.execute(_VIEW_INPUTS):
        graph.add_edge(table, view)
        if reading.excludes(table, column) or reading.is_secret(table, column):
            direct.add(view)
    return direct.union(*(nx.descendants(graph, view) for view in direct))


def _list_omitted(connection: Any) -> Iterator[str]:
    """Yield notes on the tables that are not copied, by reason."""
    omitted = defaultdict(list)
    for name, reason in connection.execute(_OMITTED):
        if reason:
            omitted[reason].append(name)
    for reason, names in omitted.items():
        yield f"Left out ({reason}): {list_names(names, 10)}"
    if others := [name for (name,) in connection.execute(_OTHER_SCHEMAS)]:
        yield f"Other schemas need ?options=-csearch_path%3DNAME in the URL: {list_names(others, 5)}"


def _read_keys(connection: Any, tables: dict[str, Any], reading: Reading) -> list[Any]:
    """Return the server's and the user's keys as child, columns, parent and targets. A primary key has no parent."""
    columns = {table: entry["columns"] for table, entry in tables.items()}
    readable = {(table, column) for table in columns for column in columns[table]}
    keys = [
        (child, owns, parent, targets)
        for child, owns, parent, targets in connection.execute(_KEYS)
        if {*((child, one) for one in owns), *((parent, one) for one in targets)} <= readable
    ]
    for text in reading.foreign_keys:
        if link := parse_key(text, columns):
            keys.append((link.child, link.columns, link.parent, link.targets))
    return keys


def _declare_table(table: str, entry: dict[str, Any], keys: list[Any]) -> str:
    parts = []
    for column, (declared, _) in entry["columns"].items():
        collation = " COLLATE NOCASE" if entry["types"][column] == "citext" else ""
        parts.append(f"{quote(column)} {declared}{collation}")
    for child, owns, parent, targets in keys:
        names = ", ".join(map(quote, owns))
        if child == table and parent:
            parts.append(
                f"FOREIGN KEY ({names}) REFERENCES {quote(parent)} ({', '.join(map(quote, targets))})"
            )
        elif child == table:
            parts.append(f"PRIMARY KEY ({names})")
    return f"CREATE TABLE {quote(table)} ({', '.join(parts)})"


@contextmanager
def _warn_of_failure(connection: Any, notes: list[str], consequence: str) -> Iterator[None]:
    """Turn a failed statement into a note, unless the connection is lost."""
    try:
        with connection.transaction():
            yield
    except connection.Error as error:
        if connection.broken:
            raise
        notes.append(f"warning: {consequence}: {get_first_line(error)}")


def _list_values(connection: Any, entry: dict[str, Any], notes: list[str]) -> dict[str, list[str]]:
    """Return the most frequent short texts of each visible column, from the whole table."""
    values = {}
    with _warn_of_failure(connection, notes, f"prompts may lack values of {entry['name']}"):
        for column, (_, sql) in entry["columns"].items():
            if entry["types"][column] in _TEXT_TYPES and sql != "NULL":
                rows = connection.execute(
                    f"SELECT {sql} FROM {entry['name']} WHERE length({sql}) <= {LISTED_CHARS} "
                    f"GROUP BY 1 ORDER BY count(*) DESC, 1 LIMIT {LISTED_VALUES}"
                )
                values[column] = [text for (text,) in rows]
    return values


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
