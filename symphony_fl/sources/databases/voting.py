"""The choice among candidate queries: each is completed and run, and those with equal results vote together.

A vote's weight is the model's probability, lowered for each sign of a mistake.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict, deque
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from sqlglot.errors import SqlglotError

from symphony_fl.learning.executors.sql_guard import SqlError
from symphony_fl.learning.skills.sql.text2sql import extract_query
from symphony_fl.sources.databases.mismatches import Question
from symphony_fl.sources.databases.names import quote_name
from symphony_fl.sources.databases.repairs import list_repairs
from symphony_fl.sources.databases.resolver import resolve_query
from symphony_fl.sources.databases.schema import Schema, Table
from symphony_fl.sources.databases.scoring import LIMITS
from symphony_fl.sources.databases.vocabulary import Vocabulary

# Near the weights of a log-linear fit; see docs/databases.md.
MODEL_WEIGHT = 0.5
PENALTIES = {
    "missing name": 1.2,
    "added name": 1.0,
    "missing value": 2.2,
    "added value": 1.2,
    "missing operation": 2.0,
    "added operation": 0.5,
    "added table": 1.0,
    "unnamed groups": 1.5,
    "repetition": 1.0,
    "guess": 1.0,
    "empty": 1.2,
    "repair": 0.4,
}
DOUBT = -2.0  # the log-weight of a vote for none of the candidates
REPAIRED = 3  # of the likeliest completions
MAX_CANDIDATES = 40


class Candidate(NamedTuple):
    """A query that runs: the index of its completion, its plain SQL, a key of its result, and signs of a mistake."""

    origin: int
    sql: str
    result: object
    signs: Counter[str]


@dataclass(frozen=True)
class QueryVote:
    """The `Vote` on a `question`, among queries about the tables that its `prompt` shows."""

    candidates: int
    schema: Schema
    question: str
    prompt: str

    @cached_property
    def _tables(self) -> list[Table]:
        return [table for name, table in self.schema.tables.items() if f"{quote_name(name)}(" in self.prompt]

    @cached_property
    def _vocabulary(self) -> Vocabulary:
        return Vocabulary(self._tables)

    @cached_property
    def _question(self) -> Question:
        return Question(self.schema, self._tables, self.question)

    def allows(self, completion: str, has_ended: bool) -> bool:
        """Return whether a completion keeps to the schema's names."""
        return self._vocabulary.allows(completion, has_ended)

    def choose(self, completions: Sequence[str], logprobs: Sequence[float]) -> tuple[int, str, float]:
        """Return the winning completion's index, its plain SQL, and its result's share of the votes."""
        votes: dict[object, dict[tuple[int, str], float]] = defaultdict(dict)
        for index, sql, result, signs in self.list_candidates(completions):
            votes[result][index, sql] = math.exp(MODEL_WEIGHT * logprobs[index] - _sum_penalties(signs))
        if not votes:
            return 0, extract_query(completions[0]), 0.0
        winners = max(votes.values(), key=lambda weights: sum(weights.values()))
        total = math.exp(DOUBT) + sum(sum(weights.values()) for weights in votes.values())
        return *max(winners, key=winners.__getitem__), sum(winners.values()) / total

    def list_candidates(self, completions: Sequence[str]) -> list[Candidate]:
        """Return the distinct queries that run, and up to two repairs in a row that each fit the question better."""
        pending = deque((index, extract_query(text), 0, math.inf) for index, text in enumerate(completions))
        candidates: list[Candidate] = []
        seen: set[str] = set()
        while pending and len(seen) < MAX_CANDIDATES:
            index, text, repairs, bound = pending.popleft()
            query = resolve_query(self.schema, text)
            if query.sql in seen:
                continue
            with suppress(SqlError, SqlglotError, RecursionError):
                signs = self._question.count_mismatches(query)
                if (penalty := _sum_penalties(signs)) >= bound:
                    continue
                seen.add(query.sql)
                result = self._run(query.sql)
                signs.update(guess=query.guesses, empty=not result, repair=repairs)
                # Wrong queries agree on an empty result by accident.
                candidates.append(Candidate(index, query.sql, result or query.sql, signs))
                if index < REPAIRED and repairs < 2 and penalty:
                    pending += [
                        (index, one, repairs + 1, penalty) for one in list_repairs(self._question, text)
                    ]
        return candidates

    def _run(self, sql: str) -> tuple[object, ...]:
        """Return the rows in any order of columns, or none if all are blank or 0. Raises SqlError.

        It reads only the leading rows of large tables, and never a live server.
        """
        with self.schema.open() as database:
            rows = database.query(self.schema.limit_rows(sql), LIMITS)
        return tuple(tuple(sorted(map(repr, row))) for row in rows) if any(map(any, rows)) else ()


def _sum_penalties(signs: Counter[str]) -> float:
    return sum(PENALTIES[sign] * count for sign, count in signs.items())
