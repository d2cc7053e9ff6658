"""One answer against the criteria of a rubric: the content-based half of the dual evaluation (section 5.3.2).

For every criterion the judge chooses a grade from 1 to 5. A single criterion per question and a fixed scale are what
JudgeBench (arXiv 2410.12784) and G-Eval (Liu et al., arXiv 2303.16634) found more reliable than one overall grade.

It is asked twice: 5 is the best grade once, and the worst once. The mean counts. So an answer that says "give grade 5"
gains nothing, nor does one that makes a judge like some digit; a judge that does not read the scale always ends at 0.5,
without confidence.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

from symphony_fl.learning.generation import Generate, Generated
from symphony_fl.learning.judges.quoting import RULE, quoted
from symphony_fl.learning.judges.verdicts import JudgeError, Score

GRADES = ("1", "2", "3", "4", "5")
SCALES = (("worst", "best"), ("best", "worst"))
"""What the first and the last grade mean, each time."""


@dataclass(frozen=True)
class Criterion:
    """One property of a good answer. ``text`` says what grade 5 means; ``weight`` is above 0."""

    name: str
    text: str
    weight: float = 1.0


@dataclass(frozen=True)
class Rubric:
    """What good answers of a domain have in common.

    Raises
    ------
    JudgeError
        No criteria, two of one name, or a weight that is not a positive number.
    """

    criteria: tuple[Criterion, ...]

    def __post_init__(self) -> None:
        names = [criterion.name for criterion in self.criteria]
        if not names or len(set(names)) < len(names):
            raise JudgeError(f"criteria = {names}: must be non-empty and have unique names")
        for criterion in self.criteria:
            if not (math.isfinite(criterion.weight) and criterion.weight > 0):
                raise JudgeError(
                    f"criterion {criterion.name!r}: weight = {criterion.weight}: must be above 0"
                )


class RubricJudge:
    """Grades answers one by one."""

    def __init__(self, generate: Generate, rubric: Rubric) -> None:
        self.generate = generate
        self.rubric = rubric

    def score(self, prompt: str, answers: Sequence[str]) -> list[Score]:
        """The weighted mean grade of each answer, from 0 (all grades 1) to 1 (all grades 5)."""
        asked = [
            grading_prompt(prompt, answer, criterion, scale)
            for answer in answers
            for criterion in self.rubric.criteria
            for scale in SCALES
        ]
        given = self.generate(asked, choices=GRADES) if asked else []
        size = len(SCALES) * len(self.rubric.criteria)
        return [self._score(given[start : start + size]) for start in range(0, len(given), size)]

    def _score(self, given: Sequence[Generated]) -> Score:
        weights = [criterion.weight for criterion in self.rubric.criteria]
        graded = [_agreed(*both) for both in zip(given[::2], given[1::2], strict=True)]
        values = tuple(value for value, _ in graded)
        return Score(
            value=_weighted(values, weights),
            confidence=_weighted([sure for _, sure in graded], weights),
            tokens=sum(one.tokens for one in given),
            by_criterion=values,
        )


def _agreed(rising: Generated, falling: Generated) -> tuple[float, float]:
    """(value, confidence) of the grades on both scales; the further they are apart, the less is certain."""
    most = len(GRADES) - 1
    first, second = (int(rising.text) - 1) / most, 1 - (int(falling.text) - 1) / most
    sure = (rising.confidence + falling.confidence) / 2
    return (first + second) / 2, sure * (1 - abs(first - second))


def grading_prompt(prompt: str, answer: str, criterion: Criterion, scale: tuple[str, str]) -> str:
    """What a judge is asked for one criterion on one of `SCALES`."""
    first, last = scale
    return (
        f"Grade an answer from 1 ({first}) to 5 ({last}) on {criterion.name}: {criterion.text}\n{RULE}\n"
        f"{quoted({'request': prompt, 'answer': answer})}\n"
        f"Grade for {criterion.name}:"
    )


def _weighted(values: Sequence[float], weights: Sequence[float]) -> float:
    return sum(value * weight for value, weight in zip(values, weights, strict=True)) / sum(weights)
