"""The tables of an SQLite file, with the kinds of their columns, their foreign keys and a sample of their rows.

Only the catalogue is read in this process. Rows are read in the sandbox, so a view that it rejects is left out.
"""

from __future__ import annotations

import atexit
import math
import re
import sqlite3
from collections import defaultdict
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from functools import cached_property
from pathlib import Path
from typing import Literal

import networkx as nx

from symphony_fl.data.errors import DataError
from symphony_fl.data.names import list_names
from symphony_fl.learning.executors.sql import Database
from symphony_fl.learning.executors.sql_functions import Cell
from symphony_fl.learning.executors.sql_guard import COLUMNS, SqlError, SqlLimits
from symphony_fl.learning.skills.datasets.row_sets import Stamp
from symphony_fl.sources.databases.files import prepare_file, stamp_database
from symphony_fl.sources.databases.names import make_singular, quote_name, spell_name

MAX_TABLES = 5000
PRACTICE_ROWS = 10_000  # leading rows of a table on which generated questions are answered
SAMPLED_ROWS = 200
MAX_VALUE_CHARS = 60  # of a cell that a question can name
READ_LIMITS = SqlLimits(seconds=20.0, query_chars=100_000, rows=100_000, result_bytes=16_000_000)

Kind = Literal["key", "number", "year", "date", "flag", "text", "other"]
"""A `flag` holds 0 and 1 for no and yes. Generated queries avoid `other` columns: empty, long, binary or secret."""

_DATE = re.compile(r"\d{4}-\d\d-\d\d(?:[ T]\d\d:\d\d.*)?")
_NUMBER = re.compile(r"-?(?:0|[1-9]\d*)(?:\.\d+)?")
_KEY_WORDS = ("id", "key", "code", "no", "name")
_SECRET = re.compile(r"\b(passwo?r?d|pwd|secret|token|salt|(api|access|private|session) key|session data)\b")
_BOOKKEEPING = re.compile(
    r"django_.*|_?(schema|prisma|knex)_migrations|ar_internal_metadata|alembic_version|flyway_schema_history"
    r"|android_metadata|room_master_table|__EFMigrationsHistory"
)
_FLAG = re.compile(r"(is|has|can) .*|.*(ed|active|able)")
_CACHED = 256
_loaded: dict[Path, tuple[Stamp, Schema, ExitStack]] = {}


@dataclass(frozen=True)
class Column:
    """A column, and its values in the sampled rows. A value that no question can name is an empty text."""

    table: str
    name: str
    kind: Kind = field(compare=False)
    cells: tuple[Cell, ...] = field(compare=False, repr=False)

    @property
    def has_times(self) -> bool:
        """Whether it holds dates with a time of day."""
        return self.kind == "date" and any(len(str(cell)) > len("2024-01-31") for cell in self.cells)


@dataclass(frozen=True)
class Table:
    """A table or a view. `size` is its number of rows, counted up to one more than `PRACTICE_ROWS`."""

    name: str
    columns: tuple[Column, ...]
    size: int


@dataclass(frozen=True)
class Link:
    """A foreign key: the `columns` of `child` refer to the `targets` of `parent`."""

    child: str
    columns: tuple[str, ...]
    parent: str
    targets: tuple[str, ...]

    def to_sql(self) -> str:
        """Return the join condition."""
        child, parent = quote_name(self.child), quote_name(self.parent)
        pairs = zip(self.columns, self.targets, strict=True)
        return " AND ".join(
            f"{child}.{quote_name(source)} = {parent}.{quote_name(other)}" for source, other in pairs
        )


@dataclass(frozen=True, eq=False)
class Schema:
    """A database. `source` is the user's file, and `file` the one that is queried."""

    source: Path
    file: Path
    tables: dict[str, Table]
    links: tuple[Link, ...]
    notes: tuple[str, ...]

    @cached_property
    def graph(self) -> nx.Graph:
        """The tables, with an edge between those that a foreign key links."""
        graph = nx.Graph()
        graph.add_nodes_from(self.tables)
        graph.add_edges_from((link.child, link.parent) for link in self.links)
        return graph

    @cached_property
    def groups(self) -> dict[str, tuple[str, ...]]:
        """For each table, all tables that foreign keys connect it with, itself included."""
        order = {name: index for index, name in enumerate(self.tables)}
        groups = [tuple(sorted(part, key=order.__getitem__)) for part in nx.connected_components(self.graph)]
        return {name: group for group in groups for name in group}

    def open(self) -> Database:
        """Open the database in the sandbox."""
        return Database.from_file(self.file)

    def limit_rows(self, sql: str) -> str:
        """Rewrite a query to read only the first `PRACTICE_ROWS` rows of each table, so that its cost is bounded."""
        text, limits = sql.lower().replace('""', '"'), []
        for table in self.tables.values():
            if table.size > PRACTICE_ROWS and table.name.lower() in text:
                named = [quote_name(one.name) for one in table.columns if one.name.lower() in text]
                columns = "*" if len(table.columns) <= COLUMNS else ", ".join(named) or "1"
                name = quote_name(table.name)
                limits.append(f"{name} AS (SELECT {columns} FROM main.{name} LIMIT {PRACTICE_ROWS})")
        inner = f"SELECT * FROM ({sql.rstrip('; ')})" if text.lstrip().startswith("with") else sql
        return f"WITH {', '.join(limits)} {inner}" if limits else sql

    def find_table(self, name: str) -> Table | None:
        """Return the table with this name in any letter case, as SQLite does."""
        return self.tables.get(name) or next(
            (table for table in self.tables.values() if table.name.lower() == name.lower()), None
        )


@dataclass(frozen=True)
class _Entry:
    """A table as the catalogue describes it."""

    columns: list[str]
    primary: list[str]
    foreign: list[tuple[str, list[str], list[str | None]]]  # parent, own columns, the parent's columns


def load_schema(source: str | Path) -> Schema:
    """Return a database's tables, foreign keys and sampled rows, cached until the file changes. Raises DataError."""
    path = Path(source).expanduser()
    stamp = stamp_database(path)
    if path not in _loaded or _loaded[path][0] != stamp:
        if path in _loaded or len(_loaded) == _CACHED:
            _loaded.pop(path if path in _loaded else next(iter(_loaded)))[2].close()
        with ExitStack() as stack:
            _loaded[path] = stamp, _read_schema(path, prepare_file(path, stack)), stack.pop_all()
    return _loaded[path][1]


@atexit.register
def _remove_copies() -> None:
    """Empty the schema cache and delete the temporary copies of databases that were in use."""
    while _loaded:
        _loaded.popitem()[1][2].close()


def _read_schema(source: Path, file: Path) -> Schema:
    """Read the tables and the declared and inferred foreign keys of `file`, which is `source` or a copy of it.

    Unreadable tables are left out with a note. Raises DataError if none remains or the file is corrupt.
    """
    skipped: dict[str, list[str]] = defaultdict(list)
    try:
        with closing(
            sqlite3.connect(f"{file.resolve().as_uri()}?mode=ro&immutable=1", uri=True)
        ) as connection:
            entries = dict(_read_catalogue(connection, skipped))
    except (sqlite3.Error, DataError) as error:
        fix = "; repair it with the .recover command of sqlite3" if isinstance(error, sqlite3.Error) else ""
        raise DataError(f"{source}: {error}{fix}") from None
    tables: dict[str, Table] = {}
    with Database.from_file(file) as database:
        for name, entry in entries.items():
            try:
                tables[name] = _read_table(database, name, entry)
            except SqlError as error:
                skipped[error.detail].append(name)
    notes = [f"Left out ({reason}): {list_names(names, 5)}" for reason, names in skipped.items()]
    if not tables:
        raise DataError(". ".join([f"{source}: has no readable table", *notes]))
    declared = list(_list_declared_links(tables, entries))
    inferred = list(_infer_links(tables, declared))
    if inferred:
        notes.append(
            f"Foreign keys inferred from names: {list_names([link.to_sql() for link in inferred], 5)}"
        )
    return Schema(source, file, tables, (*declared, *inferred), (*notes, *_describe_limits(tables)))


def _read_catalogue(
    connection: sqlite3.Connection, skipped: dict[str, list[str]]
) -> Iterator[tuple[str, _Entry]]:
    """Yield each table's or view's name and definition. Raises DataError beyond `MAX_TABLES`.

    Virtual, bookkeeping and unreadable tables are instead recorded in `skipped`, by reason.
    """
    listed = connection.execute(
        "SELECT name, sql LIKE 'CREATE VIRTUAL%' FROM sqlite_master "
        r"WHERE type IN ('table', 'view') AND name NOT LIKE 'sqlite\_%' ESCAPE '\'"
    ).fetchall()
    if len(listed) > MAX_TABLES:
        raise DataError(f"has {len(listed):,} tables and views; copy at most {MAX_TABLES:,} to a new file")
    shadows = {name for _, name, kind, *_ in connection.execute("PRAGMA table_list") if kind == "shadow"}
    for name, is_virtual in listed:
        if is_virtual:
            skipped["virtual tables"].append(name)
        elif _BOOKKEEPING.fullmatch(name):
            skipped["bookkeeping of a framework"].append(name)
        elif name not in shadows:
            try:
                yield name, _read_entry(connection, name)
            except (
                sqlite3.OperationalError
            ) as error:  # a view of a dropped table, or of an application's function
                skipped[str(error)].append(name)


def _read_entry(connection: sqlite3.Connection, name: str) -> _Entry:
    """Read a table's column names, primary key and foreign keys from SQLite's catalogue."""
    columns = connection.execute("SELECT name, pk FROM pragma_table_xinfo(?)", [name]).fetchall()
    keys: dict[int, tuple[str, list[str], list[str | None]]] = {}
    listed = 'SELECT id, "table", "from", "to" FROM pragma_foreign_key_list(?) ORDER BY id DESC, seq'
    for key, parent, source, target in connection.execute(listed, [name]):
        _, owns, targets = keys.setdefault(key, (parent, [], []))
        owns.append(source)
        targets.append(target)
    primary = [column for column, position in sorted(columns, key=lambda pair: pair[1]) if position]
    return _Entry([column for column, _ in columns], primary, list(keys.values()))


def _read_table(database: Database, name: str, entry: _Entry) -> Table:
    """Return a table with its capped row count and each column's kind and sampled cells. Raises SqlError.

    Takes as many queries as the sandbox's limit on columns requires.
    """
    rows = f"SELECT 1 FROM {quote_name(name)} LIMIT {PRACTICE_ROWS + 1}"
    size = int(database.query(f"SELECT count(*) FROM ({rows})", READ_LIMITS)[0][0] or 0)
    keys = {*entry.primary, *(column for _, columns, _ in entry.foreign for column in columns)}
    columns: list[Column] = []
    for start in range(0, len(entry.columns), COLUMNS // 2):
        names = entry.columns[start : start + COLUMNS // 2]
        for column, sample in zip(names, _sample_columns(database, name, size, names), strict=True):
            cells = tuple(cell if cell is None or is_nameable(cell) else "" for cell in sample)
            columns.append(Column(name, column, _infer_kind(column, cells, column in keys), cells))
    return Table(name, tuple(columns), size)


def _sample_columns(
    database: Database, table: str, size: int, columns: Sequence[str], *, blank: bool = False
) -> list[list[Cell]]:
    """Return each column's cells in the same sample of about `SAMPLED_ROWS` of the table's `size` rows.

    Secrets, blobs and cells beyond the sandbox's limit are empty strings; with `blank`, all are.
    """
    cells = ", ".join(
        "''"
        if blank or _SECRET.search(spell_name(column))
        else f"CASE typeof({name}) WHEN 'blob' THEN '' WHEN 'text' THEN substr({name}, 1, {MAX_VALUE_CHARS + 1}) "
        f"ELSE {name} END"
        for column, name in zip(columns, map(quote_name, columns), strict=True)
    )
    numbered = (
        f"SELECT row_number() OVER () AS _position, {cells} FROM {quote_name(table)} LIMIT {PRACTICE_ROWS}"
    )
    is_sampled = (
        f"_position * 2654435761 % 4294967296 < {2**32 * SAMPLED_ROWS // max(size, 1)}"  # Knuth's hash
    )
    try:
        rows = database.query(f"SELECT * FROM ({numbered}) WHERE {is_sampled}", READ_LIMITS)
    except SqlError as error:
        if error.reason != "too_large" or blank:
            raise
        is_last = len(columns) == 1
        return [_sample_columns(database, table, size, [column], blank=is_last)[0] for column in columns]
    return [[row[1 + index] for row in rows] for index in range(len(columns))]


def is_nameable(cell: Cell) -> bool:
    """Return whether a question can name a cell: a finite number, or a short line with a letter or digit."""
    if isinstance(cell, str):
        return len(cell) <= MAX_VALUE_CHARS and cell.isprintable() and any(map(str.isalnum, cell))
    return isinstance(cell, int | float) and math.isfinite(cell)


def _infer_kind(name: str, cells: Sequence[Cell], is_key: bool) -> Kind:
    """Classify a column by its name and sampled cells; `other` if none has a usable value.

    Numbers are a `key` (declared, or named `... id`), a `flag`, a `year` (1700 to 2100) or a `number`. Others are a
    `date` (ISO) or `text`.
    """
    present = [cell for cell in cells if cell is not None]
    values = [cell for cell in present if cell != ""]
    words = spell_name(name).split()
    if not values:
        return "other"
    if all(isinstance(cell, int | float) for cell in present):
        if is_key or words[-1] == "id":
            return "key"
        if set(values) <= {0, 1} and _FLAG.fullmatch(spell_name(name)):
            return "flag"
        is_year = all(isinstance(cell, int) and 1700 <= cell <= 2100 for cell in values)
        return "year" if is_year and len(set(values)) > 1 else "number"
    return "date" if all(isinstance(cell, str) and _DATE.fullmatch(cell) for cell in present) else "text"


def _list_declared_links(tables: dict[str, Table], entries: dict[str, _Entry]) -> Iterator[Link]:
    """Yield the declared foreign keys between readable tables, except self-references and unresolvable ones."""
    spellings = {name.lower(): name for name in tables}
    for child in tables:
        for written, columns, targets in entries[child].foreign:
            parent = spellings.get(written.lower())
            if parent is None or parent == child:
                continue
            names = {name.lower(): name for name in entries[parent].columns}
            resolved = [names.get(name.lower(), "") for name in targets if name] or entries[parent].primary
            if len(resolved) == len(columns) and all(resolved):
                yield Link(child, tuple(columns), parent, tuple(resolved))


def _infer_links(tables: dict[str, Table], declared: Sequence[Link]) -> Iterator[Link]:
    """Yield links from columns such as `customer_id` to the unique `id` or `customer_id` of a table `customers`.

    Pairs of tables that a `declared` key links are skipped.
    """
    targets: dict[str, Column] = {}
    for table in tables.values():
        noun = make_singular(spell_name(table.name))
        for column in table.columns:
            word = spell_name(column.name).removeprefix(f"{noun} ")
            if word in _KEY_WORDS and column.cells and len(set(column.cells)) == len(column.cells):
                targets.setdefault(f"{noun} {word}", column)
    linked = {frozenset((link.child, link.parent)) for link in declared}
    for table in tables.values():
        for column in table.columns:
            target = targets.get(spell_name(column.name))
            if target and target.table != table.name and frozenset((table.name, target.table)) not in linked:
                yield Link(table.name, (column.name,), target.table, (target.name,))


def _describe_limits(tables: dict[str, Table]) -> Iterator[str]:
    """Yield notes about secret columns, empty tables and numbers stored as text, which restrict generated questions."""
    columns = [column for table in tables.values() for column in table.columns]
    if secret := [f"{one.table}.{one.name}" for one in columns if _SECRET.search(spell_name(one.name))]:
        yield f"No questions are generated about columns that look secret: {list_names(secret, 5)}"
    if empty := [table.name for table in tables.values() if not table.size]:
        yield f"No questions are generated about empty tables: {list_names(empty, 5)}"
    numerals = [
        f"{column.table}.{column.name}"
        for column in columns
        if column.kind == "text" and all(_NUMBER.fullmatch(str(cell)) for cell in column.cells if cell)
    ]
    if numerals:
        yield (
            f"Numbers that are stored as text are only compared for equality: {list_names(numerals, 5)}; "
            "store them as INTEGER or REAL for sums and ranges"
        )
