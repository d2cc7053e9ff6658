"""Result types and protocols of judges."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal, Protocol

Choice = Literal["A", "B", "tie"]


class JudgeError(ValueError):
    """A judge's configuration is invalid, or the requested operation is unsupported."""


@dataclass(frozen=True)
class Pair:
    """A request and two answers to it, A and B."""

    prompt: str
    a: str
    b: str


@dataclass(frozen=True)
class Score:
    """A judge's score for one answer.

    Attributes
    ----------
    value, confidence : in [0, 1].
    tokens : tokens used for the judgement.
    by_criterion : the value of each rubric criterion, in order.
    """

    value: float
    confidence: float
    tokens: int
    by_criterion: tuple[float, ...] = ()


@dataclass(frozen=True)
class Comparison:
    """A judge's verdict on a pair of answers.

    Attributes
    ----------
    preferred : the better answer; "tie" also if the judge contradicted itself.
    confidence : probability that ``preferred`` is correct.
    tokens : tokens used for the judgement.
    flipped : whether swapping the answers changed the judge's preference.
    rounds : discussion rounds, if a panel decided.
    """

    preferred: Choice
    confidence: float
    tokens: int
    flipped: bool = False
    rounds: int = 0


class ScoringJudge(Protocol):
    """Judges single answers."""

    def score(self, prompt: str, answers: Sequence[str]) -> list[Score]:
        """Return one score per answer."""
        ...


class PairwiseJudge(Protocol):
    """Compares answers."""

    def compare(self, pairs: Sequence[Pair]) -> list[Comparison]:
        """Return one comparison per pair."""
        ...
