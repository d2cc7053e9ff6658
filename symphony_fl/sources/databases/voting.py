"""The choice among candidate queries: each is completed and run, and those with equal results vote together.

A vote's weight is the model's probability, lowered for each sign of a mistake. The confidence is the winners' share
of the votes, times the probability that any candidate is right. `scripts/measure/sql_calibration.py` fits the latter.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

from symphony_fl.data.errors import DataError
from symphony_fl.errors import printable
from symphony_fl.learning.skills.base import MIN_SUPPORT, Scorer
from symphony_fl.sources.databases.benchmarks.text2sql import extract_query
from symphony_fl.sources.databases.candidates import Candidate, CandidateSearch
from symphony_fl.sources.databases.mismatches import Question, sum_penalties
from symphony_fl.sources.databases.names import quote_name
from symphony_fl.sources.databases.schema import Schema
from symphony_fl.sources.databases.tables import Table
from symphony_fl.sources.databases.vocabulary import Vocabulary

MODEL_WEIGHT = 0.5  # of a log-probability in a vote
DOUBT = -3.15  # the log-odds that a likely query without any sign of a mistake is wrong
MAX_NOTE_CHARS = 400


class Calibration(NamedTuple):
    """The log-odds that any candidate is right: a `bias`, and weights for the winner's `logprob` and `penalty`."""

    bias: float = -DOUBT
    logprob: float = 0.28
    penalty: float = 0.67

    def estimate(self, share: float, logprob: float, penalty: float) -> float:
        """Return the probability that a winner with this share of the votes is right."""
        odds = self.bias + self.logprob * logprob - self.penalty * penalty
        return share * (1 + math.tanh(odds / 2)) / 2  # the logistic function, without overflow


CALIBRATION = Calibration()  # fitted for SmolLM2-135M; see docs/databases.md


class Tally(NamedTuple):
    """A vote's winner with its log-probability, its result's share of the votes, and warnings for the user."""

    winner: Candidate
    logprob: float
    share: float
    notes: list[str]


def count_votes(candidates: Sequence[Candidate], logprobs: Sequence[float]) -> Tally:
    """Return the outcome of a vote among at least one candidate, given the log-probabilities of their completions."""

    def score(candidate: Candidate) -> float:
        return MODEL_WEIGHT * (logprobs[candidate.origin] + candidate.shift) - sum_penalties(candidate.signs)

    best = max(map(score, candidates))

    def weigh(candidate: Candidate) -> float:
        return candidate.share * math.exp(score(candidate) - best)

    votes: dict[object, float] = defaultdict(float)
    for candidate in candidates:
        votes[candidate.result] += weigh(candidate)
    winner = max(candidates, key=lambda one: (votes[one.result], weigh(one)))
    share = votes[winner.result] / sum(votes.values())
    logprob = logprobs[winner.origin]

    notes = list(winner.doubts)
    rivals = [one for one in candidates if one.result != winner.result]
    if winner.path:
        paths = [
            one.path for one in rivals if one.origin == winner.origin and one.path not in ("", winner.path)
        ]
        notes.append(f"ambiguous join: used {winner.path}, not {', nor '.join(dict.fromkeys(paths))}")
    if notes:  # the confidence is below the share, so the answer is not sure
        share = min(share, MIN_SUPPORT)
    blocked = [
        one for one in rivals if one.problem and logprobs[one.origin] + one.shift >= logprob + winner.shift
    ]
    if winner.problem:
        notes.append(winner.problem)
        share = 0.0
    elif blocked:
        notes.append(f"replaces a likelier query: {blocked[0].problem}")
        share /= 2
    return Tally(winner, logprob + winner.shift, share, notes)


@dataclass(frozen=True)
class QueryVote:
    """The `Vote` on a `question`, among queries about the tables that its `prompt` shows.

    Unless it `is_live`, candidates read only the leading rows of large tables, and never a server.
    """

    candidates: int
    schema: Schema
    question: str
    prompt: str
    is_live: bool = True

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
        """Return the result of `judge` without a model, and so without repairs."""
        return self.judge(completions, logprobs, None)

    def judge(
        self, completions: Sequence[str], logprobs: Sequence[float], score: Scorer | None
    ) -> tuple[int, str, float]:
        """Return the winning completion's index, its plain SQL with any warnings as a comment, and its confidence."""
        if not (candidates := self.list_candidates(completions, score)):
            return 0, extract_query(completions[0]), 0.0
        tally = count_votes(candidates, logprobs)
        sql = tally.winner.sql
        if tally.notes:
            comment = printable("; ".join(tally.notes), MAX_NOTE_CHARS).replace("*", "")  # a name may hold */
            sql = f"{sql.rstrip('; ')} /* {comment} */"
        confidence = CALIBRATION.estimate(tally.share, tally.logprob, sum_penalties(tally.winner.signs))
        return tally.winner.origin, sql, confidence

    def list_candidates(self, completions: Sequence[str], score: Scorer | None = None) -> list[Candidate]:
        """Return the distinct valid queries with their other join paths, and with a model to `score` them, repairs."""
        try:
            return CandidateSearch(self.schema, self._question, is_live=self.is_live).find(completions, score)
        except DataError:
            candidates = CandidateSearch(self.schema, self._question, is_live=False).find(completions, score)
            return [
                one._replace(problem="chosen on the sample, as the server was unavailable")
                for one in candidates
            ]
