"""An owner's questions about databases, each with its SQL or its result.

{"question": "How many orders came from Lyon?", "sql": "SELECT count(*) FROM orders WHERE city = 'Lyon'"}
{"question": "Who lives in Lyon?", "result": [["Ada"], ["Ben"]], "table": "customers", "database": "shop.sqlite"}
"""

from __future__ import annotations

import ast
import json
import re
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import lru_cache
from pathlib import Path
from typing import Any

from symphony_fl.config.paths import take_password
from symphony_fl.data.errors import DataError, RowError
from symphony_fl.data.examples import load_examples
from symphony_fl.data.names import find_column, list_names, select_names
from symphony_fl.data.tables import Table, read_table
from symphony_fl.data.values import to_text
from symphony_fl.learning.executors.sql import parse
from symphony_fl.learning.executors.sql_guard import SqlError
from symphony_fl.learning.skills.datasets.row_sets import RowSet, RowSource, Stamp, read_stamp
from symphony_fl.sources.databases.answers import run_query
from symphony_fl.sources.databases.files import is_database
from symphony_fl.sources.databases.linking import describe_tables
from symphony_fl.sources.databases.reading import DEFAULT_READING, Reading
from symphony_fl.sources.databases.schema import Schema, load_schema
from symphony_fl.sources.databases.scoring import list_tables, matches_written_result, run_expected

MAX_QUESTION_CHARS = 2000
MAX_PYTHON_CHARS = 100_000
_NAMES = {
    "question": ("question", "prompt", "text", "input", "instruction", "utterance"),
    "sql": ("sql", "query", "sql_query", "gold_sql"),
    "result": ("result", "results", "rows", "answer", "answers"),
    "table": ("table", "tables", "table_name"),
    "database": ("database", "db", "db_path"),
}
_LOCAL_DATE = re.compile(r"\d{1,4}([./])\d\d?\1\d{1,4}|\d\d?[ -][A-Z][a-z]{2}[ -]\d{2,4}")
_QUOTED_OR_BLANK = re.compile(
    r"""('[^']*'|"[^"]*"|`[^`]*`|\[[^]]*\])|(?:\s|--[^\n]*|/\*.*?\*/)+""", re.DOTALL
)
_PYTHON_ROWS = re.compile(
    r"\s*(\[\s*(\(|[\[{]?')|\('|\([^(),]*,\)\s*$)"
)  # as `fetchall` or `fetchone` prints
_IS_QUERY = re.compile(r"\s*(SELECT\s.+\bFROM\s|WITH\s.+\bSELECT\s)", re.IGNORECASE | re.DOTALL)


def build_row_set(rows: Table, template: str, *, deduplicate: bool) -> RowSet:
    """Return rows with the columns `tables`, `question`, `sql`, `result` and `database` as examples.

    `deduplicate` keeps only the first row with each prompt.
    """
    examples = load_examples(
        rows,
        answer="sql",
        template=template,
        require_answer=False,
        deduplicate=deduplicate,
        compare_labels=False,
        use_layout=False,
    )
    examples.unused_columns = []
    return RowSet(examples)


def load_questions(source: RowSource, databases: Sequence[str], reading: Reading = DEFAULT_READING) -> RowSet:
    """Read questions about one of `databases`, or about the database that a row names. Raises DataError."""
    if is_database(source.path):
        raise DataError(
            f"{source.path}: is a database; name a table of questions with their SQL or their results"
        )
    schemas = tuple(load_schema(database, reading) for database in databases)
    return _read_questions(source, read_stamp(source.path), schemas, reading)


@lru_cache(maxsize=16)
def _read_questions(source: RowSource, _: Stamp, schemas: tuple[Schema, ...], reading: Reading) -> RowSet:
    """Read and check a file of questions, skipping unusable rows. The unused stamp only keys the cache."""
    table = read_table(source.path, split=source.split, config=source.config)
    columns = _choose_columns(table, source)
    folder = Path(source.path).expanduser().parent

    def convert(row: dict[str, Any]) -> dict[str, Any]:
        return _convert_row({part: row.get(name) for part, name in columns.items()}, schemas, folder, reading)

    converted = table.map_rows(convert)
    if unused := [name for name in table.column_names if name not in columns.values()]:
        converted.notes.append(f"Unused columns: {list_names(unused)}")
    return build_row_set(converted, source.template, deduplicate=source.deduplicate)


def read_scope(row: Mapping[str, Any], schema: Schema, folder: Path) -> list[str]:
    """Return the tables that a row to be answered names. Raises RowError if it names other data than `schema` has.

    Its database is relative to `folder`. The row may be untrusted, so that database is never opened.
    """
    columns = _match_columns(list(map(str, row)))
    cells = {part: row.get(name) for part, name in columns.items()}
    if (name := _read_text(cells, "database")) and not _is_source(name, schema, folder):
        raise RowError(
            f"its column {columns['database']!r} names another database than the agent's; "
            "choose that one with --agent or sf.load(database=...)"
        )
    tables = list(map(schema.find_table, _read_tables(cells.get("table"), [schema])))
    if not all(tables):
        raise RowError(f"its column {columns['table']!r} names a table that the database lacks; correct it")
    return list(dict.fromkeys(table.name for table in tables if table))


def _is_source(name: str, schema: Schema, folder: Path) -> bool:
    """Return whether a URL, or a path relative to `folder`, names a schema's source."""
    if schema.is_server:
        return name == schema.source
    try:
        return (folder / Path(name).expanduser()).samefile(schema.source)
    except OSError, ValueError, RuntimeError:  # no such file, an invalid name, or an unknown `~user`
        return False


def _match_columns(names: Sequence[str]) -> dict[str, str]:
    """Map each part to the first column that has one of its usual names."""
    return {
        part: matches[0]
        for part, wanted in _NAMES.items()
        if (matches := [name for one in wanted for name in select_names(names, one)])
    }


def _choose_columns(table: Table, source: RowSource) -> dict[str, str]:
    """Map each part (question, sql, result, table, database) that the table has to its column name.

    Raises DataError without a question column, or without one for either SQL or results.
    """
    names = table.column_names
    if not names:
        raise DataError(f"{table.source}: no usable rows; it is empty or has only a header")
    columns = _match_columns(names)
    try:
        if source.prompt:
            columns["question"] = find_column(names, source.prompt, "prompt")
        if source.answer:
            columns.pop("sql", None)
            columns["result"] = find_column(names, source.answer, "answer")
    except DataError as error:
        raise DataError(f"{table.source}: {error}") from None
    if "question" not in columns or not columns.keys() & {"sql", "result"}:
        raise DataError(
            f"{table.source}: needs a column 'question', and a column 'sql' or 'result'; the columns are "
            f"{list_names(names)}. Rename them, or name them with --prompt and --answer"
        )
    return columns


def _convert_row(
    row: dict[str, Any], schemas: Sequence[Schema], folder: Path, reading: Reading
) -> dict[str, Any]:
    """Return a question as `tables` (schema text), `question`, `sql`, `result` (JSON) and `database`.

    Its SQL is run as a check, and a database that it names is relative to `folder`. Raises RowError if it is unusable.
    """
    question = " ".join(_read_text(row, "question").split())
    sql = _read_text(row, "sql")
    result = row.get("result")
    if not 0 < len(question) <= MAX_QUESTION_CHARS:
        raise RowError(f"the question must have 1 to {MAX_QUESTION_CHARS:,} characters")
    if not sql and isinstance(result, str) and _IS_QUERY.match(result):
        sql = result.strip()
        result = None
    rows = [] if sql else _read_result(result)
    sql = _join_lines(sql)
    if "://" in (name := _read_text(row, "database")):
        if not (schemas := [schema for schema in schemas if schema.source == take_password(name)]):
            raise RowError("its database is a URL that the run does not train on; correct or remove it")
    elif name:
        try:
            schemas = [load_schema(folder / Path(name).expanduser(), reading)]
        except DataError as error:
            raise RowError(str(error)) from None
    schema, scope = _choose_database(schemas, _read_tables(row.get("table"), schemas), sql)
    _check_dates(schema, rows)
    if sql:
        _check_query(schema, sql, scope, result)
    return {
        "tables": describe_tables(schema, question, scope),
        "question": question,
        "sql": sql,
        "result": json.dumps(rows),
        "database": str(schema.source),
    }


def _read_text(row: dict[str, Any], part: str) -> str:
    """Return the value under the key `part` as stripped text, or an empty string if it is missing or None."""
    return "" if row.get(part) is None else to_text(row[part]).strip()


def _join_lines(sql: str) -> str:
    """Return a query on one line, without comments or a final semicolon. Quoted text is unchanged."""
    return _QUOTED_OR_BLANK.sub(lambda match: match[1] or " ", sql).strip().rstrip("; ")


def _read_tables(value: Any, schemas: Sequence[Schema]) -> list[str]:
    """Return the table names in a cell: a list, one table's exact name, or comma-separated names."""
    text = "" if value is None or isinstance(value, list) else to_text(value).strip()
    if text and any(schema.find_table(text) for schema in schemas):
        return [text]
    names = value if isinstance(value, list) else text.split(",")
    return [name for one in names if (name := to_text(one).strip())]


def _read_result(value: Any) -> list[list[Any]]:
    """Return the rows of a list of rows, a list of cells or one cell; each may be written as JSON or Python.

    Raises RowError if the value is empty or nested more deeply.
    """
    if isinstance(value, str) and value.lstrip().startswith("["):
        with suppress(ValueError, RecursionError):
            value = json.loads(value)
    if isinstance(value, str) and _PYTHON_ROWS.match(value):
        if len(value) > MAX_PYTHON_CHARS:
            raise RowError(f"write a result of over {MAX_PYTHON_CHARS:,} characters as JSON")
        try:
            value = json.loads(json.dumps(ast.literal_eval(value.strip())))
        except ValueError, TypeError, SyntaxError, RecursionError, MemoryError:
            if value.rstrip().endswith(")]"):  # anything else may be a cell's text
                raise RowError(
                    'the result is not a list of plain values; write it as JSON, such as [["Ada", 3]]'
                ) from None
    if value in (None, "", []):
        raise RowError(
            "no SQL and no result; for an empty result give the SQL, since many queries return no rows"
        )
    if isinstance(value, str):
        value = value.strip()
    rows = value if isinstance(value, list) else [value]
    rows = [_list_cells(row) for row in rows]
    if any(isinstance(cell, list | dict) for row in rows for cell in row):
        raise RowError("the result must be a value, a list of values or a list of rows")
    return [[cell if isinstance(cell, int | float | None) else to_text(cell) for cell in row] for row in rows]


def _list_cells(row: Any) -> list[Any]:
    """Return the cells of a row that is an object, a list or a single value."""
    if isinstance(row, dict):
        return list(row.values())
    return row if isinstance(row, list) else [row]


def _check_query(schema: Schema, sql: str, scope: Sequence[str], result: Any) -> None:
    """Raise RowError if a query reads tables outside a non-empty `scope`, or does not return a given `result`."""
    if scope and (
        others := [table.name for table in list_tables(schema, parse(sql)) if table.name not in scope]
    ):
        raise RowError(f"its SQL reads {list_names(others)}; add that to the column 'table'")
    if result not in (None, "", [], "[]"):
        with suppress(SqlError):  # a slow query
            if not matches_written_result(
                list(map(tuple, _read_result(result))), run_query(schema, sql).rows
            ):
                raise RowError("its SQL does not return its result; correct or remove one of them")


def _check_dates(schema: Schema, rows: list[list[Any]]) -> None:
    """Raise RowError for a date that a spreadsheet has respelled, such as 31.01.2024, if the database has ISO dates."""
    dates = [cell for row in rows for cell in row if isinstance(cell, str) and _LOCAL_DATE.fullmatch(cell)]
    columns = [column for table in schema.tables.values() for column in table.columns] if dates else []
    has_local_dates = any(_LOCAL_DATE.fullmatch(str(cell)) for column in columns for cell in column.cells)
    if any(column.kind == "date" for column in columns) and not has_local_dates:
        raise RowError(f"write the date {dates[0]!r} as the database does, such as 2024-01-31")


def _choose_database(schemas: Sequence[Schema], names: Sequence[str], sql: str) -> tuple[Schema, list[str]]:
    """Return the first database that has the named tables and runs the query, and its spelling of the names.

    Raises RowError if there is none, or if several fit and there is no SQL to decide by.
    """
    having = [schema for schema in schemas if all(map(schema.find_table, names))]
    if not having:
        raise RowError(
            f"no database has the table {list_names(names)}; correct it, or add a column 'database'"
        )
    if len(having) > 1 and not sql:
        raise RowError("could be about several databases; add a column 'database' with the file's path")
    problem = ""
    for schema in having:
        try:
            if sql:
                parse(sql)
                run_expected(schema, sql)
        except SqlError as error:
            problem = problem or error.detail
            if error.reason != "time":  # a busy machine must load the same questions
                continue
        return schema, [table.name for table in map(schema.find_table, names) if table]
    raise RowError(f"its SQL fails: {problem}")
