"""Comparison of a completion's query with the expected result, without credit for a result that is right by luck.

If the expected query is known, both must also agree on variants of the data (sources/databases/reward.py). If only
its result is known, a query must select data instead of constants, and use a cell or number that the question names.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Any

from symphony_fl.data.errors import DataError
from symphony_fl.learning.executors.sql import Database, canonicalize_rows, parse, same_result
from symphony_fl.learning.executors.sql_functions import Cell
from symphony_fl.learning.executors.sql_guard import Row, SqlError
from symphony_fl.sources.databases.answers import ServerDatabase, run_query
from symphony_fl.sources.databases.benchmarks.text2sql import GOLD_LIMITS
from symphony_fl.sources.databases.linking import find_values
from symphony_fl.sources.databases.names import Words, contains_words, spell_cell, split_words
from symphony_fl.sources.databases.reward import agrees, agrees_on_variants, fits
from symphony_fl.sources.databases.schema import Schema, read_day
from symphony_fl.sources.databases.tables import Table

LIMITS = GOLD_LIMITS  # also of completions, which read the same large tables
_UNITS = "$€£¥₹% \u00a0\u202f"
_SEPARATOR = re.compile(r", |;|\n")
_TYPED_NUMBERS = {  # by decimal mark
    mark: re.compile(rf"([-+]?)[{_UNITS}]*(\d+|[1-9]\d{{0,2}}(?:[{other}'\s]\d{{3}})+)(?:[{mark}](\d+))?")
    for mark, other in (".,", ",.")
}

logger = logging.getLogger(__name__)


@dataclass(frozen=True)
class Expected:
    """A question with its query, or else with its result."""

    schema: Schema
    question: str
    sql: str = ""
    result: tuple[Row, ...] = ()
    is_generated: bool = False

    def prepare(self, sql: str) -> str:
        """Return a query as it is run: for a generated question, on the leading rows of large tables."""
        return self.schema.limit_rows(sql) if self.is_generated else sql


def score_query(expected: Expected, query: str) -> float:
    """Return the reward: 1 if a query gives the expected result, also on variants of the data where possible."""
    if expected.sql in ("", query):
        return score_execution(expected, query)
    try:
        return float(
            has_expected_result(expected, query) and _is_equivalent(expected.schema, expected.sql, query)
        )
    except SqlError:
        return 0.0


def score_execution(expected: Expected, query: str) -> float:
    """Return 1 if a query gives the expected result on the real data alone, and is not `is_lucky`; else 0."""
    if query == expected.sql:
        return float(bool(query))
    try:
        return float(has_expected_result(expected, query) and not is_lucky(expected, query))
    except SqlError:
        return 0.0


@lru_cache(maxsize=256)
def _is_equivalent(schema: Schema, gold: str, query: str) -> bool:
    """Return whether two queries agree on variants of the data. A group of completions often repeats a query."""
    keys = [(link.child, link.columns, link.parent, link.targets) for link in schema.links]
    database = schema.open()
    if schema.needs_stored_form(f"{gold} {query}"):  # then the variants hold that form too
        database = Database.from_file(schema.file)
        gold, query = (schema.rewrite(sql, schema.excluded) for sql in (gold, query))
    with database:
        return agrees_on_variants(database, gold, query, replace(LIMITS, now=read_day()), keys)


def has_expected_result(expected: Expected, query: str) -> bool:
    """Return whether a query gives the expected result: plain execution accuracy. Raises SqlError if it fails."""
    if not expected.sql:
        return matches_written_result(expected.result, run_query(expected.schema, query).rows)
    gold = expected.prepare(expected.sql)
    if expected.schema.is_server and not expected.is_generated:
        with ServerDatabase(expected.schema) as server:
            try:
                rows = server.query(gold, LIMITS)
            except (SqlError, DataError) as error:
                logger.warning(
                    "a question is scored on the sample, because its query failed on the server: %s", error
                )
            else:
                return agrees(server, gold, rows, query, LIMITS)
    try:
        rows = run_expected(expected.schema, gold, read_day())
    except SqlError as error:
        logger.warning("cannot score a task, because its own query failed: %s", error)
        return False
    with expected.schema.open() as database:
        return agrees(database, gold, rows, expected.prepare(query), LIMITS)


def matches_written_result(written: Sequence[Row], rows: Sequence[Row]) -> bool:
    """Return whether rows equal a result from a questions file, allowing for the ways in which it may be written.

    Order is ignored, one row may be a flat list, and one text may list the values. Numbers may be text, rounded, or
    formatted with either decimal mark, so that `3,569` is both 3569 and 3.569.
    """
    layouts = [written]
    if len(written) == 1 == len(written[0]) and isinstance(text := written[0][0], str):
        layouts.append([(part.strip(),) for part in _SEPARATOR.split(text)])
    readings = dict.fromkeys(
        tuple(tuple(_read_typed_number(cell, mark) if mark else cell for cell in row) for row in layout)
        for layout in layouts
        for mark in ("", *_TYPED_NUMBERS)
    )
    return any(_matches_reading(reading, rows) for reading in readings)


def _read_typed_number(cell: Cell, mark: str) -> Cell:
    """Return a text such as `$2,267.00` with the decimal mark `mark` as a float, and any other cell unchanged."""
    match = _TYPED_NUMBERS[mark].fullmatch(cell.strip(_UNITS)) if isinstance(cell, str) else None
    return cell if match is None else float(match[1] + re.sub(r"\D", "", match[2]) + f".{match[3] or 0}")


def _matches_reading(written: Sequence[Row], rows: Sequence[Row]) -> bool:
    """Return whether rows equal a written result in any order, after rounding to its decimals."""
    expected = [tuple(map(_read_number, row)) for row in written]
    decimals = [
        len(spell_cell(cell).partition(".")[2]) for row in expected for cell in row if isinstance(cell, float)
    ]
    digits = max(decimals, default=0) or 15
    actual = [
        tuple(round(cell, digits) if isinstance(cell, float) else cell for cell in map(_read_number, row))
        for row in rows
    ]
    flat = [(cell,) for cell in actual[0]] if len(actual) == 1 else actual
    is_table = len(expected) == len(actual) and len(set(map(len, expected))) == 1
    return (is_table and fits([canonicalize_rows(expected)], canonicalize_rows(actual))) or same_result(
        expected, flat, ordered=False
    )


def is_lucky(expected: Expected, query: str) -> bool:
    """Return whether a query could be right only by coincidence. Raises SqlError if it cannot be parsed.

    That is so if it outputs constants, ignores values that the question names, or does not aggregate where the
    expected query counts.
    """
    from sqlglot import exp

    tree = parse(query)
    words = split_words(expected.question)
    tables = list_tables(expected.schema, tree)
    names = _list_names(tables, tree)
    if not tables or not all(_reads_data(output, names) for output in tree.selects):
        return True
    used = _list_values(tree, names)

    def is_used(value: Words) -> bool:
        """Return whether one of the query's values contains these words."""
        return any(contains_words(literal, value) for literal in used)

    if expected.sql:
        gold = parse(expected.sql)
        if any(output.find(exp.Count) for output in gold.selects) and not tree.find(exp.AggFunc):
            return True
        return not all(is_used(value) for value in _list_values(gold, names) if contains_words(words, value))
    cells = [
        cell for cells in find_values(expected.schema, tables, expected.question).values() for cell in cells
    ]
    named = [
        *(split_words(spell_cell(cell)) for cell in cells),
        *((word,) for word in words if word.isdigit()),
    ]
    used += [split_words(limit.expression.name) for limit in tree.find_all(exp.Limit)]
    return (
        bool(named) and not any(map(is_used, named)) and not any(contains_words(words, one) for one in used)
    )


def list_tables(schema: Schema, tree: Any) -> list[Table]:
    """Return the database's tables that a parsed query reads."""
    from sqlglot import exp

    return [table for node in tree.find_all(exp.Table) if (table := schema.find_table(node.name))]


@lru_cache(maxsize=64)
def run_expected(schema: Schema, sql: str, now: str = "") -> list[Row]:
    """Return the result of an expected query, which a group of completions shares. Raises SqlError."""
    with schema.open() as database:
        return database.query(sql, replace(LIMITS, now=now))


def selects_constant(schema: Schema, query: str) -> bool:
    """Return whether a query outputs a constant, as SQLite does for an unknown quoted name. Raises SqlError."""
    tree = parse(query)
    names = _list_names(list_tables(schema, tree), tree)
    return not all(_reads_data(output, names) for output in tree.selects)


def _list_names(tables: Sequence[Table], tree: Any) -> set[str]:
    """Return the lower-case names of the tables' columns, and of the query's aliases for data."""
    from sqlglot import exp

    names = {column.name.lower() for table in tables for column in table.columns}
    names |= {alias.alias.lower() for alias in tree.find_all(exp.Alias) if _reads_data(alias, names)}
    names |= {column.name.lower() for alias in tree.find_all(exp.TableAlias) for column in alias.columns}
    return names


def _reads_data(node: Any, names: set[str]) -> bool:
    """Return whether a parsed expression contains `*`, a COUNT, or a column in `names`, instead of only constants."""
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
    """Return whether a parsed node lies within a comparison of its own SELECT."""
    from sqlglot import exp

    return isinstance(node.find_ancestor(exp.Predicate, exp.Select), exp.Predicate)


def _read_number(cell: Cell) -> Cell:
    """Return numeric text as a float, and any other cell unchanged."""
    try:
        return float(cell) if isinstance(cell, str) and spell_cell(cell)[-1:].isdigit() else cell
    except ValueError:
        return cell
