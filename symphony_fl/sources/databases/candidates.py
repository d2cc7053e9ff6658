"""The candidates of a vote: the model's queries, their other join paths, and repairs."""

from __future__ import annotations

import math
import re
import time
from collections import Counter, deque
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache
from typing import NamedTuple

from sqlglot.errors import SqlglotError

from symphony_fl.data.names import list_names
from symphony_fl.learning.executors.sql import parse
from symphony_fl.learning.executors.sql_guard import Row, SqlError
from symphony_fl.learning.skills.base import Scorer
from symphony_fl.sources.databases.answers import OVER_LIMIT, execute_query
from symphony_fl.sources.databases.benchmarks.text2sql import extract_query
from symphony_fl.sources.databases.dialect import has_native_order
from symphony_fl.sources.databases.mismatches import Question, sum_penalties
from symphony_fl.sources.databases.names import quote_cell, quote_name
from symphony_fl.sources.databases.repairs import list_repairs
from symphony_fl.sources.databases.resolver import Resolved, list_resolutions
from symphony_fl.sources.databases.schema import PRACTICE_ROWS, Schema, read_day
from symphony_fl.sources.databases.scoring import LIMITS, selects_constant
from symphony_fl.sources.databases.syntax import convert_quoted_texts, write_short
from symphony_fl.sources.databases.tables import Column

REPAIRED = 3  # of the likeliest completions
MAX_REPAIRS = 2  # in a row
MAX_CANDIDATES = 40
VOTE_SECONDS = 15.0  # of queries, after which each further one has only `LATE_SECONDS`
LATE_SECONDS = 0.5
PATH_WEIGHT = 0.5  # of the model's log-probability of a join path
DETOUR_PENALTY = 1.5


class Candidate(NamedTuple):
    """A query: the index of its completion, its plain SQL, a key of its result, and signs of a mistake.

    Attributes
    ----------
    shift : the change in the model's log-probability by a repair.
    path, share : its join path if others give other results, and that path's share of the completion's vote.
    problem : why its result is unknown, although it may be the right query.
    doubts : why its result cannot be sure, whatever the vote.
    """

    origin: int
    sql: str
    result: object
    signs: Counter[str]
    shift: float = 0.0
    path: str = ""
    share: float = 1.0
    problem: str = ""
    doubts: tuple[str, ...] = ()


class _Proposal(NamedTuple):
    """A query in the short form, with a resolution and a candidate for each join path."""

    text: str
    resolutions: list[Resolved]
    candidates: list[Candidate]


class CandidateSearch:
    """Completes and runs one question's queries: if `is_live` on all data, or else on the copy's leading rows."""

    def __init__(self, schema: Schema, question: Question, *, is_live: bool) -> None:
        self.schema = schema
        self.question = question
        self.is_live = is_live
        self._seconds = 0.0
        self._run = cache(self._execute)

    def find(self, completions: Sequence[str], score: Scorer | None) -> list[Candidate]:
        """Return the distinct valid queries. Without a model to `score` them, there are no repairs."""
        queries = list(map(extract_query, completions))
        proposals = list(self._propose(queries, MAX_REPAIRS if score else 0))
        originals = {}  # of repairs, formatted alike so that only the repair changes the score
        outlines = []
        for text, resolutions, (first, *others) in proposals:
            if first.signs["repair"]:
                originals[text] = write_short(convert_quoted_texts(self.schema, parse(queries[first.origin])))
            if others:
                outlines += [one.outline for one in resolutions]
        logprobs = dict.fromkeys([*originals, *originals.values(), *outlines], 0.0)
        if score and logprobs:
            logprobs = dict(zip(logprobs, score(list(logprobs)), strict=True))

        scored = []
        for text, resolutions, candidates in proposals:
            shift = logprobs[text] - logprobs[originals[text]] if text in originals else 0.0
            if math.isfinite(shift):
                for candidate, share in zip(candidates, _share_vote(resolutions, logprobs), strict=True):
                    scored.append(candidate._replace(shift=shift, share=share))
        return scored

    def _propose(self, queries: Sequence[str], max_repairs: int) -> Iterator[_Proposal]:
        """Yield the queries, and then the repairs that each fit the question better."""
        pending = deque((origin, text, 0, math.inf) for origin, text in enumerate(queries))
        seen: set[tuple[str, str]] = set()
        while pending and len(seen) < MAX_CANDIDATES:
            origin, text, repairs, bound = pending.popleft()
            with suppress(SqlError, SqlglotError, RecursionError):
                resolutions = list_resolutions(self.schema, text, self._look_up)
                first = resolutions[0]
                penalty = sum_penalties(self.question.count_mismatches(first))
                if (first.sql, first.path) in seen or penalty >= bound or (repairs and first.problem):
                    continue
                seen.add((first.sql, first.path))
                candidates = [self._evaluate(origin, one, repairs) for one in resolutions]
                if len({one.result for one in candidates}) == 1:
                    yield _Proposal(text, [first], [candidates[0]._replace(path="")])
                else:
                    yield _Proposal(text, resolutions, candidates)
                if origin < REPAIRED and repairs < max_repairs and penalty:
                    pending += [
                        (origin, one, repairs + 1, penalty) for one in list_repairs(self.question, text)
                    ]

    def _evaluate(self, origin: int, query: Resolved, repairs: int) -> Candidate:
        """Run a query. Raises SqlError if it is invalid."""
        signs = self.question.count_mismatches(query)
        signs.update(guess=query.guesses, repair=repairs)
        candidate = Candidate(origin, query.sql, query.sql, signs, path=query.path)
        if query.problem:
            signs["empty"] = 1
            return candidate._replace(problem=query.problem)
        try:
            rows = self._run(query.sql)
        except SqlError as error:
            if error.reason not in OVER_LIMIT:
                raise
            return candidate._replace(problem=OVER_LIMIT[error.reason])
        candidate = candidate._replace(doubts=tuple(self._list_doubts(query)))
        if not any(map(any, rows)):  # wrong queries agree on an empty result by accident
            signs["empty"] = 1
            return candidate._replace(result=(origin, repairs))
        return candidate._replace(result=tuple(tuple(sorted(map(repr, row))) for row in rows))

    def _list_doubts(self, query: Resolved) -> Iterator[str]:
        """Yield the reasons for which a valid query may answer another question than the one asked."""
        if ignored := self.question.list_ignored_values(query):
            yield f"ignores {list_names(ignored, 3)} in the question"
        if selects_constant(self.schema, query.sql):
            yield "selects a constant instead of a column"
        for column in filter(self._is_mixed, dict.fromkeys(query.quantities)):
            yield f"{column.table}.{column.name} has texts that do not count as numbers or dates"

    def _is_mixed(self, column: Column) -> bool:
        """Return whether a column of mostly numbers or dates has other texts than its placeholders, such as `12 kg`."""
        if column.kind == "text":
            if self.schema.is_server and has_native_order(self.schema, column):
                return False
            shapes = [re.sub(r"\d", "0", str(cell)) for cell in set(column.cells) if cell]
            numbers = [shape for shape in shapes if re.match(r"\W*0", shape)]
            return 2 * len(numbers) > len(shapes) and len(set(shapes)) > 1  # equal shapes sort as numbers do
        if column.kind == "other" or self.schema.is_server or not self.is_live:
            return False
        name = quote_name(column.name)
        skipped = ", ".join(quote_cell(text.strip()) for text in ("", *column.placeholders))
        is_odd = f"CAST({name} AS NUMERIC) <> {name} AND trim({name}) NOT IN ({skipped})"
        if column.kind == "date":
            is_odd += f" AND {name} NOT GLOB '[0-9][0-9][0-9][0-9]-*'"
        with suppress(SqlError):  # a scan of the whole table may time out
            return bool(self._run(f"SELECT 1 FROM main.{quote_name(column.table)} WHERE {is_odd} LIMIT 1"))
        return False

    def _look_up(self, column: Column, text: str) -> list[str]:
        """Return a text's spellings in a table whose cells may not all be indexed. Raises SqlError."""
        is_partial = self.schema.is_server or self.schema.tables[column.table].size > PRACTICE_ROWS
        is_secret = self.schema.reading.is_secret(column.table, column.name)
        if not (self.is_live and is_partial) or is_secret or column.kind not in ("text", "other"):
            return []
        cell = f"CAST({quote_name(column.name)} AS TEXT)"
        rows = self._run(
            f"SELECT DISTINCT {cell} FROM {quote_name(column.table)} "
            f"WHERE lower(trim({cell})) = lower({quote_cell(text.strip())}) ORDER BY 1"
        )
        return [str(spelling) for (spelling,) in rows]

    def _execute(self, sql: str) -> list[Row]:
        limits = replace(LIMITS, now=read_day())
        if self._seconds > VOTE_SECONDS:
            limits = replace(limits, seconds=LATE_SECONDS)
        start = time.monotonic()
        try:
            if self.is_live and self.schema.is_server:
                return execute_query(self.schema, sql, limits).rows
            with self.schema.open() as database:
                return database.query(sql if self.is_live else self.schema.limit_rows(sql), limits)
        finally:
            self._seconds += time.monotonic() - start


def _share_vote(resolutions: Sequence[Resolved], logprobs: dict[str, float]) -> list[float]:
    """Divide a vote among join paths, by the model's probabilities and by their detours."""
    scores = [logprobs.get(one.outline, 0.0) for one in resolutions]
    if not all(map(math.isfinite, scores)):  # beyond the model's context
        scores = [0.0] * len(scores)
    weights = [
        math.exp(PATH_WEIGHT * (score - max(scores)) - DETOUR_PENALTY * one.detour)
        for one, score in zip(resolutions, scores, strict=True)
    ]
    return [weight / sum(weights) for weight in weights]
