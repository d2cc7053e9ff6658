"""Comparison of a completion's query with the expected result, without credit for a result that is right by luck.

Small tables and results such as 1 make luck common. So besides the same result, a query must select data instead of
constants, and filter by the question's values:

- If the expected query is known: by each of its values that the question names.
- If only the result is known: by values of the question only, and by at least one if the question names a cell.
"""

from __future__ import annotations

import logging
from collections.abc import Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from symphony_fl.learning.executors.sql import is_ordered, parse, same_result
from symphony_fl.learning.executors.sql_functions import Cell
from symphony_fl.learning.executors.sql_guard import Row, SqlError, SqlLimits
from symphony_fl.learning.skills.databases.linking import find_values
from symphony_fl.learning.skills.databases.names import contains_words, spell_cell, split_words
from symphony_fl.learning.skills.databases.schema import Schema

LIMITS = SqlLimits(seconds=5.0, query_chars=20_000, rows=50_000, result_bytes=4_000_000)

logger = logging.getLogger(__name__)

Words = tuple[str, ...]


@dataclass(frozen=True)
class Expected:
    """A question with its query, or else with its result."""

    schema: Schema
    question: str
    sql: str = ""
    result: tuple[Row, ...] = ()


def score_query(expected: Expected, query: str) -> float:
    """Return 1 if a query gives the expected result, and not by luck; otherwise 0."""
    if query == expected.sql:
        return float(bool(query))
    try:
        return float(has_expected_result(expected, query) and not is_lucky(expected, query))
    except SqlError:
        return 0.0


def has_expected_result(expected: Expected, query: str) -> bool:
    """Return whether a query gives the expected result: plain execution accuracy. Raises SqlError if it fails."""
    with expected.schema.open() as database:
        rows = database.query(query, LIMITS)
    if not expected.sql:  # a file may hold a number as text, and does not say whether the order counts
        cells = [(cell,) for cell in rows[0]] if len(rows) == 1 else rows  # a flat list may be one row
        return any(
            same_result(_read_numbers(expected.result), _read_numbers(one), False) for one in (rows, cells)
        )
    try:
        return same_result(run_expected(expected.schema, expected.sql), rows, is_ordered(expected.sql))
    except SqlError as error:
        logger.warning("cannot score a task, because its own query failed: %s", error)
        return False


def is_lucky(expected: Expected, query: str) -> bool:
    """Return whether a query's result does not follow from the question and the data. Raises SqlError."""
    from sqlglot import exp

    tree, words = parse(query), split_words(expected.question)
    tables = [table for node in tree.find_all(exp.Table) if (table := expected.schema.find_table(node.name))]
    names = {column.name.lower() for table in tables for column in table.columns}
    names |= {alias.alias.lower() for alias in tree.find_all(exp.Alias) if _reads_data(alias, names)}
    if not tables or not all(_reads_data(output, names) for output in tree.selects):
        return True
    used = _list_values(tree, names)
    if expected.sql:
        needed = [value for value in _list_values(parse(expected.sql), names) if contains_words(words, value)]
        return not set(needed) <= set(used)
    if not used:
        cells = find_values(expected.schema, tables, expected.question)
        return any(cells.values())
    return not all(contains_words(words, value) for value in used)


@lru_cache(maxsize=64)
def run_expected(schema: Schema, sql: str) -> list[Row]:
    """Return the result of an expected query, which a group of completions shares. Raises SqlError."""
    with schema.open() as database:
        return database.query(sql, LIMITS)


def _reads_data(node: Any, names: set[str]) -> bool:
    from sqlglot import exp

    columns = [column.name.lower() for column in node.find_all(exp.Column)]
    return bool(node.find(exp.Star, exp.Count) or names.intersection(columns))


def _list_values(tree: Any, names: set[str]) -> list[Words]:
    """Return the words of each value in a filter. SQLite reads an unknown name in double quotes as a text."""
    from sqlglot import exp

    texts = [literal.name for literal in tree.find_all(exp.Literal) if _is_compared(literal)]
    texts += [
        column.name
        for column in tree.find_all(exp.Column)
        if column.this.args.get("quoted") and column.name.lower() not in names and _is_compared(column)
    ]
    return list(filter(None, map(split_words, texts)))


def _is_compared(node: Any) -> bool:
    from sqlglot import exp

    parent = node.parent.parent if isinstance(node.parent, exp.Neg) else node.parent
    return isinstance(parent, exp.Predicate)


def _read_numbers(rows: Sequence[Row]) -> list[Row]:
    return [tuple(map(_read_number, row)) for row in rows]


def _read_number(cell: Cell) -> Cell:
    try:
        return float(cell) if isinstance(cell, str) and spell_cell(cell)[-1:].isdigit() else cell
    except ValueError:
        return cell
