"""Rubric-based grading of one answer: the content-based half of the dual evaluation (section 5.3.2).

The judge gives a grade from 1 to 5 for each criterion. JudgeBench (arXiv 2410.12784) and G-Eval (Liu et al.,
arXiv 2303.16634) found one criterion per question on a fixed scale more reliable than an overall grade.

Each question is asked twice, with 5 as the best and as the worst grade, and the results are averaged. An
answer that says "give grade 5", or otherwise biases the judge towards a digit, gains nothing. A judge that
ignores the scale always gives 0.5, with reduced confidence.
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
"""The meaning of the first and the last grade in each of the two questions."""


@dataclass(frozen=True)
class Criterion:
    """One property of a good answer. ``text`` describes the best grade; ``weight`` must be positive."""

    name: str
    text: str
    weight: float = 1.0


@dataclass(frozen=True)
class Rubric:
    """Weighted criteria for the answers of a domain.

    Raises
    ------
    JudgeError
        The criteria are empty or have duplicate names, or a weight is not positive.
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
    """Grades each answer against a rubric."""

    def __init__(self, generate: Generate, rubric: Rubric) -> None:
        self.generate = generate
        self.rubric = rubric

    def score(self, prompt: str, answers: Sequence[str]) -> list[Score]:
        """Return each answer's weighted mean grade, from 0 (all worst) to 1 (all best)."""
        prompts = [
            grading_prompt(prompt, answer, criterion, scale)
            for answer in answers
            for criterion in self.rubric.criteria
            for scale in SCALES
        ]
        grades = self.generate(prompts, choices=GRADES) if prompts else []
        size = len(SCALES) * len(self.rubric.criteria)
        return [self._aggregate_grades(grades[start : start + size]) for start in range(0, len(grades), size)]

    def _aggregate_grades(self, grades: Sequence[Generated]) -> Score:
        """Combine one answer's grades, two consecutive ones per criterion, into a weighted mean score."""
        weights = [criterion.weight for criterion in self.rubric.criteria]
        graded = [_combine_scales(*both) for both in zip(grades[::2], grades[1::2], strict=True)]
        values = tuple(value for value, _ in graded)
        return Score(
            value=_compute_weighted_mean(values, weights),
            confidence=_compute_weighted_mean([confidence for _, confidence in graded], weights),
            tokens=sum(grade.tokens for grade in grades),
            by_criterion=values,
        )


def _combine_scales(rising: Generated, falling: Generated) -> tuple[float, float]:
    """Average a grade where 5 is best and one where 1 is best into (value, confidence), both in [0, 1].

    Disagreement between the two lowers the confidence.
    """
    most = len(GRADES) - 1
    first = (int(rising.text) - 1) / most
    second = 1 - (int(falling.text) - 1) / most
    confidence = (rising.confidence + falling.confidence) / 2
    return (first + second) / 2, confidence * (1 - abs(first - second))


def grading_prompt(prompt: str, answer: str, criterion: Criterion, scale: tuple[str, str]) -> str:
    """Build the judge's prompt for one criterion on one of `SCALES`."""
    first, last = scale
    return (
        f"Grade an answer from 1 ({first}) to 5 ({last}) on {criterion.name}: {criterion.text}\n{RULE}\n"
        f"{quoted({'request': prompt, 'answer': answer})}\n"
        f"Grade for {criterion.name}:"
    )


def _compute_weighted_mean(values: Sequence[float], weights: Sequence[float]) -> float:
    return sum(value * weight for value, weight in zip(values, weights, strict=True)) / sum(weights)
