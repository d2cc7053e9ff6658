"""The choice among sampled queries: each is completed and run, and those with equal results vote together."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from symphony_fl.learning.executors.sql_guard import SqlError
from symphony_fl.learning.skills.sql.text2sql import extract_query
from symphony_fl.sources.databases.resolver import resolve_query
from symphony_fl.sources.databases.schema import Schema
from symphony_fl.sources.databases.scoring import LIMITS

GUESS_WEIGHT = 0.45  # of a vote, per name that the resolver guessed; guesses alone never give a majority
EMPTY_WEIGHT = 0.3  # wrong queries agree on an empty result by accident


def choose_query(schema: Schema, completions: Sequence[str]) -> tuple[int, str, float]:
    """Return the winning completion's index, its plain SQL, and its share of the votes. Ties go to the first.

    Candidates read only the leading rows of large tables, and never a live server.
    """
    queries = [resolve_query(schema, extract_query(text)) for text in completions]
    votes, results = dict[object, float](), dict[int, object]()
    with schema.open() as database:
        for query, count in Counter(queries).most_common():
            try:
                rows = database.query(schema.limit_rows(query.sql), LIMITS)
            except SqlError:
                continue
            is_empty = not any(cell for row in rows for cell in row)
            result = query.sql if is_empty else tuple(tuple(sorted(map(repr, row))) for row in rows)
            results[queries.index(query)] = result
            weight = GUESS_WEIGHT**query.guesses * (EMPTY_WEIGHT if is_empty and count < len(queries) else 1)
            votes[result] = votes.get(result, 0.0) + count * weight
    best = max(results, key=lambda index: votes[results[index]], default=0)
    return best, queries[best].sql, votes[results[best]] / len(queries) if results else 0.0
