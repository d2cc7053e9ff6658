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
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import cached_property
from pathlib import Path

import networkx as nx

from symphony_fl.config.paths import is_postgres_url, take_password
from symphony_fl.data.errors import DataError
from symphony_fl.data.names import list_names
from symphony_fl.learning.executors.sql import Database
from symphony_fl.learning.executors.sql_catalogue import Entry, read_entry
from symphony_fl.learning.executors.sql_functions import Cell, list_collations
from symphony_fl.learning.executors.sql_guard import COLUMNS, Row, SqlError, SqlLimits
from symphony_fl.learning.executors.sql_process import File
from symphony_fl.learning.skills.datasets.row_sets import Stamp
from symphony_fl.sources.databases.cells import MAX_PLACEHOLDERS, find_placeholders
from symphony_fl.sources.databases.files import prepare_file, stamp_database
from symphony_fl.sources.databases.keys import find_links
from symphony_fl.sources.databases.names import is_code_column, quote_name, spell_name
from symphony_fl.sources.databases.reading import DEFAULT_READING, Reading
from symphony_fl.sources.databases.snapshots import MANIFEST, locate_database, read_manifest
from symphony_fl.sources.databases.tables import Column, Kind, Link, Table

MAX_TABLES = 5000
PRACTICE_ROWS = 10_000  # leading rows of a table on which generated questions are answered
SAMPLED_ROWS = 200
MAX_VALUE_CHARS = 60  # of a cell that a question can name
READ_LIMITS = SqlLimits(seconds=20.0, query_chars=100_000, rows=100_000, result_bytes=16_000_000)

_DATE = re.compile(r"\d{4}-\d\d-\d\d(?:[ T]\d\d:\d\d.*)?")
_NUMBER = re.compile(r"-?(?:0|[1-9]\d*)(?:\.\d+)?")
_TIME_NAME = re.compile(
    r".*(\b(at|on|ts|epoch|created|updated|modified|expires|login|seen)|time|date|stamp)\b.*"
)
_STAR = re.compile(r"\*\s*(,|from\b)")
_BOOKKEEPING = re.compile(
    r"django_.*|_?(schema|prisma|knex)_migrations|ar_internal_metadata|alembic_version|flyway_schema_history"
    r"|android_metadata|room_master_table|__EFMigrationsHistory"
)
_FLAG = re.compile(r"(is|has|can) .*|.*(ed|active|able)")
_CACHED = 256
_loaded: dict[tuple[Path | str, Reading], tuple[Stamp, Schema, ExitStack]] = {}


@dataclass(frozen=True, eq=False)
class Schema:
    """A database. `source` is the user's path or URL, and `file` the SQLite file that is queried.

    No query can read the `excluded` columns, and no answer the `secrets`. Both have the form of `SqlLimits.hidden`.
    `links` connect different tables, and `self_links` the rows of one.
    """

    source: Path | str
    file: Path
    tables: dict[str, Table]
    links: tuple[Link, ...]
    notes: tuple[str, ...]
    reading: Reading = DEFAULT_READING
    excluded: tuple[str, ...] = ()
    secrets: tuple[str, ...] = ()
    self_links: tuple[Link, ...] = ()

    @property
    def is_server(self) -> bool:
        """Whether `file` is only a sample of a PostgreSQL database."""
        return isinstance(self.source, str)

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
        """Open the database in the sandbox, for queries that are run as `rewrite` returns them."""
        return _Rewriting(self)

    def needs_stored_form(self, sql: str) -> bool:
        """Return whether a query handles a column's blanks or Unix times itself."""
        columns = (column for table in self.tables.values() for column in table.columns)
        return any(column.conversion and not column.is_converted_in(sql) for column in columns)

    def limit_rows(self, sql: str) -> str:
        """Rewrite a query to read only the first `PRACTICE_ROWS` rows of each table, so that its cost is bounded."""
        return self.rewrite(sql, self.excluded, is_limited=True)

    def rewrite(self, sql: str, hidden: Sequence[str], *, is_limited: bool = False) -> str:
        """Return a query with a WITH clause, if it needs one to convert columns or to keep `hidden` ones out of `*`."""
        text = sql.lower().replace('""', '"')
        clauses = []
        has_star = _STAR.search(text)
        for table in (table for table in self.tables.values() if table.name.lower() in text):
            name = quote_name(table.name)
            prefix = f"{table.name.lower()}."
            reads_all = (has_star or "natural" in text) and len(table.columns) <= COLUMNS
            columns = [one for one in table.columns if reads_all or one.name.lower() in text]
            outputs = [
                f"{one.conversion} AS {quote_name(one.name)}"
                if one.is_converted_in(sql)
                else quote_name(one.name)
                for one in columns
                if prefix + one.name.lower() not in hidden
            ]
            limit = f" NOT INDEXED LIMIT {PRACTICE_ROWS}" if is_limited and table.size > PRACTICE_ROWS else ""
            hides = has_star and any(one.startswith(prefix) for one in hidden)
            if f" FROM main.{name}" not in sql and (
                limit or hides or any(one.is_converted_in(sql) for one in columns)
            ):
                clauses.append(f"{name} AS (SELECT {', '.join(outputs) or 1} FROM main.{name}{limit})")
        if not clauses:
            return sql
        start = re.match(r"\s*with\s+(recursive\s)?", sql, re.IGNORECASE)
        return f"WITH {', '.join(clauses)}{f', {sql[start.end() :]}' if start else f' {sql}'}"

    def find_table(self, name: str) -> Table | None:
        """Return the table with this name in any letter case, as SQLite does."""
        return self.tables.get(name) or next(
            (table for table in self.tables.values() if table.name.lower() == name.lower()), None
        )


class _Rewriting(Database):
    """A schema's database. Its clock stands at the start of the day, so that two queries see the same time."""

    def __init__(self, schema: Schema) -> None:
        super().__init__(File.at(schema.file))
        self._schema = schema

    def _query(self, sql: str, limits: SqlLimits, backwards: bool) -> list[Row]:
        limits = replace(limits, now=limits.now or read_day(), hidden=self._schema.excluded)
        return super()._query(self._schema.rewrite(sql, limits.hidden), limits, backwards)


def read_day() -> str:
    """Return today's date in UTC."""
    return str(datetime.now(UTC).date())


def load_schema(source: str | Path, reading: Reading = DEFAULT_READING) -> Schema:
    """Return the schema of an SQLite file, sheets or a server, cached until its file changes. Raises DataError."""
    source = take_password(str(source)) if is_postgres_url(str(source)) else Path(source).expanduser()
    path = locate_database(source, reading)
    key = (source, reading)
    stamp = stamp_database(path)
    if key not in _loaded or _loaded[key][0] != stamp:
        if key in _loaded or len(_loaded) == _CACHED:
            _loaded.pop(key if key in _loaded else next(iter(_loaded)))[2].close()
        with ExitStack() as stack:
            _loaded[key] = stamp, _read_schema(source, prepare_file(path, stack), reading), stack.pop_all()
    return _loaded[key][1]


@atexit.register
def _remove_copies() -> None:
    """Empty the schema cache and delete the temporary copies of databases that were in use."""
    while _loaded:
        _loaded.popitem()[1][2].close()


def _read_schema(source: Path | str, file: Path, reading: Reading) -> Schema:
    """Read the tables and the declared and inferred foreign keys of `file`, which is `source` or a copy of it.

    Unreadable tables are left out with a note. Raises DataError if none remains or the file is corrupt.
    """
    skipped: dict[str, list[str]] = defaultdict(list)
    try:
        with closing(Database.from_file(file).connect()) as connection:
            entries = dict(_read_catalogue(connection, skipped, reading))
    except (sqlite3.Error, DataError) as error:
        fix = "; repair it with the .recover command of sqlite3" if isinstance(error, sqlite3.Error) else ""
        raise DataError(f"{source}: {error}{fix}") from None
    tables: dict[str, Table] = {}
    names = [(table, column) for table, entry in entries.items() for column in ("", *entry.columns)]
    excluded = tuple(".".join(pair).lower() for pair in names if reading.excludes(*pair))
    secrets = tuple(".".join(pair).lower() for pair in names if reading.is_secret(*pair))
    limits = replace(READ_LIMITS, hidden=excluded)
    if reading.linking != "words":
        limits = replace(limits, now=read_day(), hidden=excluded + secrets)
    with Database.from_file(file) as database:
        for name, entry in entries.items():
            try:
                if columns := [one for one in entry.columns if not reading.excludes(name, one)]:
                    tables[name] = _read_table(
                        database, name, replace(entry, columns=columns), reading, limits
                    )
            except SqlError as error:
                skipped[error.detail].append(name)
    notes = [f"Left out ({reason}): {list_names(names, 5)}" for reason, names in skipped.items()]
    manifest = read_manifest(file)
    notes += manifest.get("notes", [])
    for name in tables.keys() & manifest.get("views", []):
        tables[name] = replace(tables[name], is_view=True)
    if excluded:
        notes.append(f"Excluded: {list_names([name for name in excluded if not name.endswith('.')], 5)}")
    if not tables:
        raise DataError(". ".join([f"{source}: has no readable table", *notes]))
    keys = find_links(Database.from_file(file), tables, entries, reading, notes)
    links = tuple(link for link in keys if link.child != link.parent)
    self_links = tuple(link for link in keys if link.child == link.parent)
    notes += _describe_limits(tables, reading)
    excluded += (f"{MANIFEST}.json",)
    return Schema(source, file, tables, links, tuple(notes), reading, excluded, secrets, self_links)


def _read_catalogue(
    connection: sqlite3.Connection, skipped: dict[str, list[str]], reading: Reading
) -> Iterator[tuple[str, Entry]]:
    """Yield each table's or view's name and definition. Raises DataError beyond `MAX_TABLES`.

    Virtual, bookkeeping and unreadable tables are instead recorded in `skipped`, by reason.
    """
    listed = connection.execute(
        "SELECT name, sql, sql LIKE 'CREATE VIRTUAL%' FROM sqlite_master "
        r"WHERE type IN ('table', 'view') AND name NOT LIKE 'sqlite\_%' ESCAPE '\'"
    ).fetchall()
    if len(listed) > MAX_TABLES:
        raise DataError(f"has {len(listed):,} tables and views; copy at most {MAX_TABLES:,} to a new file")
    shadows = {name for _, name, kind, *_ in connection.execute("PRAGMA table_list") if kind == "shadow"}
    for name, sql, is_virtual in listed:
        if is_virtual:
            skipped["virtual tables"].append(name)
        elif _BOOKKEEPING.fullmatch(name):
            skipped["bookkeeping of a framework"].append(name)
        elif reading.linking == "words" and (
            list_collations(sql) or re.match(r"(?is)CREATE VIEW.*(json_\w+\(|->)", sql)
        ):
            skipped["needs tasks.rows.linking=auto"].append(name)
        elif name not in (*shadows, MANIFEST):
            try:
                yield name, read_entry(connection, name)
            except (
                sqlite3.OperationalError
            ) as error:  # a view of a dropped table, or of an application's function
                skipped[str(error)].append(name)


def _read_table(database: Database, name: str, entry: Entry, reading: Reading, limits: SqlLimits) -> Table:
    """Return a table with its capped row count and each column's kind and sampled cells. Raises SqlError.

    Takes as many queries as the sandbox's limit on columns requires.
    """
    rows = f"SELECT 1 FROM {quote_name(name)} LIMIT {PRACTICE_ROWS + 1}"
    size = int(database.query(f"SELECT count(*) FROM ({rows})", limits)[0][0] or 0)
    keys = {*entry.primary, *(column for _, columns, _ in entry.foreign for column in columns)}
    columns: list[Column] = []
    for start in range(0, len(entry.columns), COLUMNS // 2):
        names = entry.columns[start : start + COLUMNS // 2]
        read = ["''" if reading.is_secret(name, one) else quote_name(one) for one in names]
        for column, sample in zip(names, _sample_columns(database, name, size, read, limits), strict=True):
            conversion = ""
            placeholders: tuple[str, ...] = ()
            if reading.composes and column not in keys:
                placeholders = _read_placeholders(database, name, column, sample, size, limits)
            if placeholders:
                sample = [None if cell in placeholders else cell for cell in sample]
            elif reading.linking != "words" and (
                conversion := _choose_conversion(database, name, column, sample, limits)
            ):
                (sample,) = _sample_columns(database, name, size, [conversion], limits)
            cells = tuple(cell if cell is None or is_nameable(cell) else "" for cell in sample)
            numerals = _read_numerals(column, sample) if reading.composes and column not in keys else ()
            kind = _infer_kind(column, numerals or cells, column in keys)
            columns.append(
                Column(name, column, kind, numerals or cells, conversion, bool(numerals), placeholders)
            )
    return Table(name, tuple(columns), size, tuple(entry.primary), bool(entry.view))


def _read_placeholders(
    database: Database, table: str, column: str, sample: list[Cell], size: int, limits: SqlLimits
) -> tuple[str, ...]:
    """Return the texts in the leading rows of a column of numbers or dates, unless all are blank. Raises SqlError."""
    distinct = set(sample) - {None}
    texts = find_placeholders(distinct)
    values = [cell for cell in distinct if cell not in texts]
    if _infer_kind(column, _read_numerals(column, values) or values, False) in ("text", "other"):
        return ()
    if size > len(sample):
        leading = f"SELECT {quote_name(column)} AS cell FROM {quote_name(table)} LIMIT {PRACTICE_ROWS}"
        is_text = f"typeof(cell) = 'text' AND length(cell) <= {MAX_VALUE_CHARS} AND cell NOT GLOB '*[0-9]*'"
        query = f"SELECT DISTINCT cell FROM ({leading}) WHERE {is_text} LIMIT {MAX_PLACEHOLDERS}"
        texts += [str(cell) for (cell,) in database.query(query, limits)]
    return tuple(sorted(set(texts))) if any(map(str.strip, texts)) else ()


def _choose_conversion(
    database: Database, table: str, column: str, sample: list[Cell], limits: SqlLimits
) -> str:
    """Return the SQL that reads Unix times as dates, or blanks among numbers or dates as NULL, if needed."""
    name = quote_name(column)
    values = [cell for cell in sample if cell is not None and str(cell).strip()]
    numbers = [cell for cell in values if isinstance(cell, int | float)]
    if not values or not (numbers == values or all(_DATE.fullmatch(str(cell)) for cell in values)):
        return ""
    if any(numbers) and _TIME_NAME.fullmatch(spell_name(column)):
        for unit in (1, 1000):
            if all(3e8 < number / unit < 4.2e9 for number in numbers if number):  # 1979 to 2103
                return f"datetime(nullif({name} / {unit}, 0), 'unixepoch')"
    leading = f"SELECT {name} FROM {quote_name(table)} LIMIT {PRACTICE_ROWS}"
    if len(values) + sample.count(None) == len(sample) and (
        len(sample) < SAMPLED_ROWS // 2
        or not database.query(f"SELECT 1 FROM ({leading}) WHERE trim({name}) = '' LIMIT 1", limits)
    ):
        return ""
    return f"CAST(iif(length(trim({name})), {name}, NULL) AS {'NUMERIC' if numbers else 'TEXT'})"


def _sample_columns(
    database: Database, table: str, size: int, columns: Sequence[str], limits: SqlLimits
) -> list[list[Cell]]:
    """Return each column's cells in the same sample of about `SAMPLED_ROWS` of the table's `size` rows.

    `columns` are SQL expressions. Blobs and cells beyond the sandbox's limit are empty strings.
    """
    cells = ", ".join(
        f"CASE typeof({name}) WHEN 'blob' THEN '' WHEN 'text' THEN substr({name}, 1, {MAX_VALUE_CHARS + 1}) "
        f"ELSE {name} END"
        for name in columns
    )
    numbered = (
        f"SELECT row_number() OVER () AS _position, {cells} FROM {quote_name(table)} LIMIT {PRACTICE_ROWS}"
    )
    is_sampled = (
        f"_position * 2654435761 % 4294967296 < {2**32 * SAMPLED_ROWS // max(size, 1)}"  # Knuth's hash
    )
    try:
        rows = database.query(f"SELECT * FROM ({numbered}) WHERE {is_sampled}", limits)
    except SqlError as error:
        if error.reason != "too_large" or columns == ["''"]:
            raise
        parts = columns if len(columns) > 1 else ["''"]
        return [_sample_columns(database, table, size, [part], limits)[0] for part in parts]
    return [[row[1 + index] for row in rows] for index in range(len(columns))]


def is_nameable(cell: Cell) -> bool:
    """Return whether a question can name a cell: a finite number, or a short line with a letter or digit."""
    if isinstance(cell, str):
        return len(cell) <= MAX_VALUE_CHARS and cell.isprintable() and any(map(str.isalnum, cell))
    return isinstance(cell, int | float) and math.isfinite(cell)


def _read_numerals(name: str, cells: Sequence[Cell]) -> tuple[Cell, ...]:
    """Return the numbers of a column that stores quantities as text; nothing for any other, such as postal codes."""
    texts = [cell for cell in cells if cell not in (None, "")]
    are_numbers = all(isinstance(one, str) and len(one) <= 15 and _NUMBER.fullmatch(one) for one in texts)
    if not texts or not are_numbers or is_code_column(name):
        return ()
    return tuple(_parse_number(cell) if cell else None for cell in cells)


def _parse_number(cell: str | bytes | float) -> int | float:
    return float(cell) if "." in str(cell) else int(cell)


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


def _describe_limits(tables: dict[str, Table], reading: Reading) -> Iterator[str]:
    """Yield notes about secret and converted columns, empty tables, and numbers that are stored as text."""
    columns = [column for table in tables.values() for column in table.columns]
    if secret := [f"{one.table}.{one.name}" for one in columns if reading.is_secret(one.table, one.name)]:
        yield f"Columns that look secret are hidden (see tasks.rows.reveal): {list_names(secret, 5)}"
    for start, note in (
        ("CAST", "Blank cells are read as NULL"),
        ("datetime", "Unix times are read as dates in UTC"),
    ):
        if converted := [f"{one.table}.{one.name}" for one in columns if one.conversion.startswith(start)]:
            yield f"{note}: {list_names(converted, 5)}"
    if mixed := [f"{one.table}.{one.name} = {one.placeholders[-1]}" for one in columns if one.placeholders]:
        yield f"Ranges, sorting and sums skip placeholders: {list_names(mixed, 5)}"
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
