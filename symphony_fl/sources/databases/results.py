"""A model's query with the rows that it returns, as text for a person."""

from __future__ import annotations

from contextlib import suppress

from symphony_fl.errors import printable
from symphony_fl.learning.executors.sql_functions import Cell
from symphony_fl.learning.executors.sql_guard import SqlError
from symphony_fl.sources.databases.answers import run_query
from symphony_fl.sources.databases.benchmarks.text2sql import extract_query
from symphony_fl.sources.databases.schema import Schema
from symphony_fl.sources.databases.scoring import selects_constant

SHOWN_ROWS = 20
MAX_CELL_CHARS = 60
MAX_ROW_CHARS = 150


def describe_result(schema: Schema, completion: str) -> str:
    """Run the SQL in a completion, and return its first rows and row count as text, or the failure."""
    try:
        sql, _, rows = run_query(schema, extract_query(completion))
    except SqlError as error:
        return f"(the query failed: {printable(error.detail)})"
    lines = [printable(" | ".join(map(_format_cell, row)), MAX_ROW_CHARS) for row in rows[:SHOWN_ROWS]]
    with suppress(SqlError):  # SQLite runs some queries that the parser rejects
        if selects_constant(schema, extract_query(completion)):
            lines.append("(warning: the query selects a constant or an unknown name instead of a column)")
    if sql != extract_query(completion) and not isinstance(schema.source, str):
        lines.append(f"(run as: {printable(sql)})")
    shown = f"first {SHOWN_ROWS} of " if len(rows) > SHOWN_ROWS else ""
    return "\n".join([*lines, f"({shown}{len(rows):,} row{'' if len(rows) == 1 else 's'})"])


def _format_cell(cell: Cell) -> str:
    """Format a SQL value on one line of limited length: None as NULL, bytes as their count, a float to 10 digits."""
    if isinstance(cell, bytes):
        return f"<{len(cell):,} bytes>"
    if cell is None:
        return "NULL"
    text = f"{cell:.10g}" if isinstance(cell, float) else str(cell)
    return printable(text, MAX_CELL_CHARS)
