"""Execution of an answer on the live data: with the real clock, and without excluded or secret columns."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime
from typing import cast

from symphony_fl.learning.executors.sql import Database
from symphony_fl.learning.executors.sql_guard import Rows, SqlError
from symphony_fl.learning.skills.datasets.prompt_answer import QueryResult
from symphony_fl.learning.skills.sql.text2sql import GOLD_LIMITS
from symphony_fl.sources.databases.postgres import query_server
from symphony_fl.sources.databases.schema import Schema


def run_query(schema: Schema, query: str) -> QueryResult:
    """Run an untrusted SQLite query. A server receives it only after the sandbox has run it on the snapshot.

    Raises SqlError if it fails, and DataError if the server is unavailable.
    """
    limits = replace(GOLD_LIMITS, now=f"{datetime.now(UTC):%F %T}", hidden=schema.excluded + schema.secrets)
    sql = schema.rewrite(query, limits.hidden)
    with Database.from_file(schema.file) as database:
        try:
            rows = cast(Rows, database.query(sql, limits))
        except SqlError as error:
            hint = ""
            if error.detail.endswith("is prohibited"):
                hint = "; see tasks.rows.exclude and tasks.rows.reveal"
            raise SqlError(error.reason, error.detail + hint) from None
    if not isinstance(schema.source, str):
        return QueryResult(sql, rows.columns, list(rows))
    from symphony_fl.sources.databases.dialect import translate  # loads sqlglot

    sql = translate(schema, sql, limits)
    return QueryResult(sql, rows.columns, query_server(schema.source, sql, limits))
