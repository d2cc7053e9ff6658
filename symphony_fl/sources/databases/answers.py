"""Execution of an answer on the live data: with the real clock, and without excluded or secret columns."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from typing import cast

from symphony_fl.learning.executors.sql import Database, parse
from symphony_fl.learning.executors.sql_guard import Row, Rows, SqlError, SqlLimits
from symphony_fl.learning.executors.sql_process import File
from symphony_fl.learning.skills.datasets.prompt_answer import QueryResult
from symphony_fl.sources.databases.benchmarks.text2sql import GOLD_LIMITS
from symphony_fl.sources.databases.postgres import query_server
from symphony_fl.sources.databases.schema import Schema, read_day

CHECK_SECONDS = 0.5  # for a server's query on the copy
OVER_LIMIT = {  # the reasons for which a valid query fails
    "time": "the query timed out",
    "memory": "the query ran out of memory",
    "too_large": "the result is too large",
}


def run_query(schema: Schema, query: str) -> QueryResult:
    """Run an answer. Raises SqlError if it fails or lacks a join, and DataError if the server is unavailable."""
    if schema.reading.composes:
        from symphony_fl.sources.databases.resolver import resolve_query  # loads sqlglot

        if problem := resolve_query(schema, query).problem:
            raise SqlError("invalid", problem)
    return execute_query(schema, query, replace(GOLD_LIMITS, now=f"{datetime.now(UTC):%F %T}"))


def execute_query(schema: Schema, query: str, limits: SqlLimits) -> QueryResult:
    """Run an untrusted SQLite query as it is written. A server receives it only if the sandbox has accepted it."""
    limits = replace(limits, hidden=schema.excluded + schema.secrets)
    sql = schema.rewrite(query, limits.hidden)
    if not schema.is_server:
        rows = _run_locally(schema, sql, limits)
        return QueryResult(sql, rows.columns, list(rows))
    from symphony_fl.sources.databases.dialect import translate  # loads sqlglot

    try:
        columns = _run_locally(schema, sql, replace(limits, seconds=CHECK_SECONDS)).columns
    except SqlError as error:
        if error.reason not in OVER_LIMIT:
            raise
        columns = _run_locally(schema, f"SELECT * FROM ({parse(sql).sql('sqlite')}) LIMIT 0", limits).columns
    sql = translate(schema, sql, limits)
    return QueryResult(sql, columns, query_server(str(schema.source), sql, limits))


def _run_locally(schema: Schema, sql: str, limits: SqlLimits) -> Rows:
    with Database.from_file(schema.file) as database:
        try:
            return cast(Rows, database.query(sql, limits))
        except SqlError as error:
            hint = ""
            if error.detail.endswith("is prohibited"):
                hint = "; see tasks.rows.exclude and tasks.rows.reveal"
            raise SqlError(error.reason, error.detail + hint) from None


class ServerDatabase(Database):
    """A schema's server, for comparing two queries. Its clock stands at the start of the day."""

    def __init__(self, schema: Schema) -> None:
        super().__init__(File.at(schema.file))
        self._schema = schema

    def _query(self, sql: str, limits: SqlLimits, backwards: bool) -> list[Row]:
        return execute_query(self._schema, sql, replace(limits, now=read_day())).rows
