"""A SQLite connection that restricts the features and resources of queries. Runs in sql_worker.py's process.

Guarantees for any query text:

- No writes or outside access: an authorizer allows SELECT, READ of the tables present at opening, RECURSIVE
  and deterministic functions (sql_functions.py). ATTACH, PRAGMA, DDL, DML, extensions and the schema tables
  are rejected at compile time. The authorizer does not see EXPLAIN, which is detected by its result columns.
- Bounded memory: limits on the query's length and nesting, on cells, rows and the whole result, and SQLite's
  `hard_heap_limit` for sorting and recursion. The heap limit covers *all* SQLite connections of the process,
  and can only be lowered.
- Bounded time in most cases: a progress handler interrupts the query, and LIKE and GLOB check the deadline. A
  single long instruction cannot be interrupted; the parent then kills this process.
"""

from __future__ import annotations

import functools
import sqlite3
import time
from collections.abc import Iterable
from dataclasses import dataclass

from symphony_fl.learning.executors.sql_functions import FUNCTIONS, Cell, define, define_collations

Row = tuple[Cell, ...]

HEAP_BYTES = 128 * 2**20
COLUMNS = 200
_PROGRESS_INTERVAL = 1000  # virtual machine instructions: well under a millisecond

_LIMITS = {
    sqlite3.SQLITE_LIMIT_LENGTH: 100_000,  # bytes of a cell or a row
    sqlite3.SQLITE_LIMIT_COLUMN: COLUMNS,
    sqlite3.SQLITE_LIMIT_EXPR_DEPTH: 50,
    sqlite3.SQLITE_LIMIT_COMPOUND_SELECT: 10,
    sqlite3.SQLITE_LIMIT_VDBE_OP: 50_000,
    sqlite3.SQLITE_LIMIT_FUNCTION_ARG: 16,
    sqlite3.SQLITE_LIMIT_ATTACHED: 0,
    sqlite3.SQLITE_LIMIT_VARIABLE_NUMBER: 0,
    sqlite3.SQLITE_LIMIT_TRIGGER_DEPTH: 0,
    sqlite3.SQLITE_LIMIT_WORKER_THREADS: 0,
}


class Rows(list[Row]):
    """A query's rows, with the names of its columns."""

    columns: tuple[str, ...] = ()


class SqlError(ValueError):
    """A query failed. ``reason`` is forbidden, time, memory, too_long, too_large, invalid or died."""

    def __init__(self, reason: str, detail: str) -> None:
        super().__init__(f"query rejected, {reason}: {detail}")
        self.reason = reason
        self.detail = detail


@dataclass(frozen=True)
class SqlLimits:
    """Limits per query: wall-clock seconds, characters of SQL, rows, and total bytes of all cells.

    Attributes
    ----------
    now : the UTC time that 'now' stands for; empty: queries cannot use the clock.
    hidden : in lower case, each `table.column` that cannot be read, even by a view; `table.` forbids counting rows.
    """

    seconds: float = 1.0
    query_chars: int = 2000
    rows: int = 5000
    result_bytes: int = 1_000_000
    now: str = ""
    hidden: tuple[str, ...] = ()


class Guard:
    """Restricts ``connection`` permanently. Do not use the connection directly afterwards."""

    def __init__(self, connection: sqlite3.Connection) -> None:
        self._connection = connection
        self._deadline = 0.0
        self._limits = SqlLimits()
        tables = connection.execute(
            "SELECT name FROM sqlite_master WHERE type IN ('table', 'view')"
        ).fetchall()
        self._tables = frozenset(name for (name,) in tables if not name.startswith("sqlite_"))
        connection.execute("PRAGMA query_only = ON")
        # Spilled rows then count against the heap limit instead of filling the disk.
        connection.execute("PRAGMA temp_store = MEMORY")
        connection.execute(f"PRAGMA hard_heap_limit = {HEAP_BYTES}")
        define_collations(connection)
        define(connection, self._check_deadline, lambda: self._limits.now)
        connection.text_factory = _decode_text
        for limit, value in _LIMITS.items():
            connection.setlimit(limit, value)
        connection.set_authorizer(self._authorize)

    def close(self) -> None:
        """Close the connection that was passed to the constructor."""
        self._connection.close()

    def shrink(self) -> None:
        """Release the page cache."""
        self._execute_trusted("PRAGMA shrink_memory")

    def query(self, sql: str, limits: SqlLimits, backwards: bool) -> Rows:
        """Run one SELECT and return all rows. ``backwards`` reverses the scan order of unordered rows.

        Raises
        ------
        SqlError
            The query is not a single SELECT, uses a forbidden feature, fails, or exceeds a limit.
        """
        if backwards:
            self._execute_trusted("PRAGMA reverse_unordered_selects = ON")
        self._deadline = time.monotonic() + limits.seconds
        self._limits = limits
        self._connection.set_progress_handler(self._is_late, _PROGRESS_INTERVAL)
        try:
            cursor = self._connection.execute(sql)
            if cursor.description is None:
                raise SqlError("invalid", "not a query")
            if cursor.description in _list_explain_columns():
                raise SqlError("forbidden", "EXPLAIN")
            rows = fetch_rows(cursor, limits)
            rows.columns = tuple(column[0][:100] for column in cursor.description)
            return rows
        except sqlite3.Error as error:
            raise SqlError(_classify_error(error), str(error)) from None
        except MemoryError:
            raise SqlError("memory", f"SQLite reached its memory limit of {HEAP_BYTES} bytes") from None
        finally:
            self._connection.set_progress_handler(None, 0)
            if backwards:
                self._execute_trusted("PRAGMA reverse_unordered_selects = OFF")

    def _execute_trusted(self, statement: str) -> None:
        """Execute one of our own statements with the authorizer disabled."""
        self._connection.set_authorizer(None)
        self._connection.execute(statement)
        self._connection.set_authorizer(self._authorize)

    def _is_late(self) -> bool:
        return time.monotonic() > self._deadline

    def _check_deadline(self) -> None:
        """Interrupt the running query if its deadline has passed."""
        if self._is_late():  # all instructions between two progress checks can be function calls
            self._connection.interrupt()

    def _authorize(self, action: int, first: str | None, second: str | None, *_: str | None) -> int:
        """Allow only SELECT, recursion, reads of the known tables, and `FUNCTIONS`. SQLite's authorizer callback."""
        if action == sqlite3.SQLITE_READ and f"{first}.{second}".lower() in self._limits.hidden:
            return sqlite3.SQLITE_DENY
        # count(*) reads a table without a column, and is the only read for which a WITH's own table is reported
        internal = first is not None and first.lower().startswith(("sqlite_", "pragma_"))
        allowed = (
            action in (sqlite3.SQLITE_SELECT, sqlite3.SQLITE_RECURSIVE)
            or (action == sqlite3.SQLITE_READ and (first in self._tables or (second == "" and not internal)))
            or (action == sqlite3.SQLITE_FUNCTION and second is not None and second.lower() in FUNCTIONS)
        )
        return sqlite3.SQLITE_OK if allowed else sqlite3.SQLITE_DENY


@functools.cache
def _list_explain_columns() -> tuple[object, ...]:
    """Return the result columns of EXPLAIN and EXPLAIN QUERY PLAN in this version of SQLite."""
    connection = sqlite3.connect(":memory:")
    descriptions = tuple(
        connection.execute(f"{prefix} SELECT 1").description for prefix in ("EXPLAIN", "EXPLAIN QUERY PLAN")
    )
    connection.close()
    return descriptions


def _decode_text(data: bytes) -> str:
    """Decode text with surrogate escapes, so that invalid UTF-8 in old databases stays comparable."""
    return data.decode("utf-8", "surrogateescape")


def _classify_error(error: Exception) -> str:
    """Return the `SqlError.reason` for an SQLite error: time, forbidden, too_large or invalid."""
    text = str(error)
    if "interrupted" in text:
        return "time"
    # Our overrides raise for clock-dependent dates and overlong patterns.
    if "not authorized" in text or "prohibited" in text or "user-defined function" in text:
        return "forbidden"
    return "too_large" if "too big" in text else "invalid"


def fetch_rows(cursor: Iterable[Row], limits: SqlLimits) -> Rows:
    """Fetch all rows. Raises SqlError (`too_large`) beyond the limit on rows or on bytes."""
    rows = Rows()
    size = 0
    for row in cursor:
        size += sum(len(cell) if isinstance(cell, (str, bytes)) else 8 for cell in row)
        if len(rows) == limits.rows or size > limits.result_bytes:
            raise SqlError("too_large", f"over {limits.rows} rows or {limits.result_bytes} bytes")
        rows.append(row)
    return rows
