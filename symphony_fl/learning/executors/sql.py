"""Untrusted SELECTs on a read-only SQLite database, in bounded time and space, and the comparison of their results.

There are two layers of defence: a guarded connection (sql_guard.py), and a self-confined process
(sql_worker.py) that is killed when it misses its deadline (sql_process.py). Database files are trusted; only
queries are not. Files are opened with `mode=ro&immutable=1`.

Results are compared without their column names, and numbers to 9 significant digits. The reward is in
sources/databases/reward.py.
"""

from __future__ import annotations

import itertools
import sqlite3
from collections import Counter
from collections.abc import Iterable, Sequence
from pathlib import Path
from types import TracebackType
from typing import Any

from symphony_fl.learning.executors.sql_functions import Cell, define_collations
from symphony_fl.learning.executors.sql_guard import Row, SqlError, SqlLimits
from symphony_fl.learning.executors.sql_process import PROCESS, File
from symphony_fl.storage.text import half_pair

_keys = itertools.count()


class Database:
    """A read-only database for untrusted queries. Use it as a context manager."""

    def __init__(self, source: File | str) -> None:
        """Wrap a file or a script; see ``from_file`` and ``from_script``."""
        self._source = source
        self._key = next(_keys)

    @classmethod
    def from_script(cls, script: str) -> Database:
        """Create an in-memory database from a *trusted* script of CREATE and INSERT statements, run on first use."""
        return cls(script)

    @classmethod
    def from_file(cls, path: Path) -> Database:
        """Open a database file read-only. The file must not change while it is open.

        Raises
        ------
        FileNotFoundError
            The file does not exist.
        """
        return cls(File.at(path))

    def connect(self) -> sqlite3.Connection:
        """Open a connection outside the sandbox, only for reading the catalogue. The caller closes it."""
        if isinstance(self._source, File):
            connection = sqlite3.connect(f"{self._source.path.as_uri()}?mode=ro&immutable=1", uri=True)
        else:
            (connection := sqlite3.connect(":memory:")).executescript(self._source)
        define_collations(connection)
        return connection

    def __enter__(self) -> Database:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        """Release an in-memory database in the worker. A file stays open there."""
        PROCESS.forget(self._key)

    def query(self, sql: str, limits: SqlLimits = SqlLimits()) -> list[Row]:  # noqa: B008 (frozen)
        """Run one SELECT and return all rows.

        Raises
        ------
        SqlError
            The query is not a single SELECT, uses a forbidden feature, fails, or exceeds a limit.
        SandboxError
            The sandbox is unavailable on this machine.
        """
        return self._query(sql, limits, backwards=False)

    def query_reversed(self, sql: str, limits: SqlLimits = SqlLimits()) -> list[Row]:  # noqa: B008 (frozen)
        """Run ``query`` with unordered rows scanned in reverse, to detect results that depend on the scan order."""
        return self._query(sql, limits, backwards=True)

    def _query(self, sql: str, limits: SqlLimits, backwards: bool) -> list[Row]:
        """Send a query to the SQL worker and return its rows. Raises SqlError first for overlong or invalid text.

        ``backwards`` reverses the scan order of unordered rows.
        """
        if len(sql) > limits.query_chars:
            raise SqlError("too_long", f"{len(sql)} characters exceed the limit of {limits.query_chars}")
        if "\0" in sql or half_pair(sql):
            raise SqlError("invalid", "NUL or surrogate in the text")
        return PROCESS.query(self._source, self._key, sql, limits, backwards)


def hold_files(paths: Iterable[Path]) -> None:
    """Register several database files with the worker at once, because each new file restarts it.

    Raises
    ------
    FileNotFoundError
        A file does not exist.
    """
    PROCESS.hold([File.at(path) for path in paths])


def is_ordered(query: str) -> bool:
    """Return whether a trusted or already executed query has a top-level ORDER BY.

    Raises
    ------
    SqlError
        It cannot be parsed.
    """
    return bool(parse(query).args.get("order"))


def break_ties(query: str, columns: int, direction: str) -> str:
    """Return an ordered query with its output columns 1 to `columns` as further sort keys in `direction`.

    `direction` is `ASC` or `DESC`. Raises SqlError if the query cannot be parsed.
    """
    keys = [f"{position} {direction}" for position in range(1, columns + 1)]
    return str(parse(query).order_by(*keys, dialect="sqlite").sql("sqlite"))


def parse(query: str) -> Any:
    """Parse a query into a sqlglot expression.

    Raises
    ------
    SqlError
        It cannot be parsed, or is not a SELECT or a compound of them.
    """
    import sqlglot  # imported lazily: it takes 0.2 s

    try:
        expression = sqlglot.parse_one(query, read="sqlite")
    except (sqlglot.errors.SqlglotError, RecursionError) as error:
        raise SqlError("invalid", str(error).splitlines()[0]) from None
    if not isinstance(expression, sqlglot.exp.Query):
        raise SqlError("forbidden", "not a SELECT")
    return expression


def same_result(gold: Sequence[Row], rows: Sequence[Row], ordered: bool) -> bool:
    """Return whether two results are equal, as lists if ``ordered`` and otherwise as multisets."""
    expected = canonicalize_rows(gold)
    actual = canonicalize_rows(rows)
    return expected == actual if ordered else Counter(expected) == Counter(actual)


def canonicalize_rows(rows: Sequence[Row]) -> list[Row]:
    """Return rows in the form in which they are compared."""
    return [tuple(map(_canonicalize_cell, row)) for row in rows]


def _canonicalize_cell(cell: Cell) -> Cell:
    """Round a float to 9 significant digits, and convert whole ones to int, so that 3 equals 3.0 but not '3'."""
    if not isinstance(cell, float) or abs(cell) == float("inf"):
        return cell
    rounded = cell if cell.is_integer() else float(f"{cell:.9g}")
    return int(rounded) if rounded.is_integer() else rounded
