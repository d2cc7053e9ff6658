"""Reliability metrics of judges: Cohen's kappa, position bias and cost.

Raw agreement is too optimistic: two judges that both say A nine times out of ten often agree by accident.
Cohen's kappa (Cohen, "A Coefficient of Agreement for Nominal Scales", 1960) corrects for this.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from itertools import combinations

from symphony_fl.learning.judges.verdicts import Comparison

SURE = 0.95  # confidence level of the binomial test


def better_than_chance(given: Sequence[Comparison], truth: Sequence[str]) -> bool:
    """Return whether a judge beats random guessing on pairs with known answers (gold questions).

    Uses an exact binomial test on the comparisons that are not ties. A judge that always picks one position
    gives only ties, because every pair is also swapped. It fails, as does a judge that prefers the worse
    answer.

    Parameters
    ----------
    truth : "A" or "B" for each pair.
    """
    from scipy.stats import binomtest  # imported lazily: it costs a second of CPU

    correct = [
        comparison.preferred == better
        for comparison, better in zip(given, truth, strict=True)
        if comparison.preferred != "tie"
    ]
    return (
        any(correct) and float(binomtest(sum(correct), len(correct), alternative="greater").pvalue) < 1 - SURE
    )


@dataclass(frozen=True)
class Reliability:
    """One judge's reliability on a set of pairs.

    Attributes
    ----------
    kappa : Cohen's kappa with the truth if known, otherwise its mean with each other judge.
    flipped : fraction of pairs on which the judge picked the same position after the swap.
    confidence : mean confidence.
    tokens : mean tokens per pair.
    """

    kappa: float
    flipped: float
    confidence: float
    tokens: float


def cohen_kappa(first: Sequence[Hashable], second: Sequence[Hashable]) -> float:
    """Compute Cohen's kappa, (p_o - p_e) / (1 - p_e), in [-1, 1]. It is 1 if both give one constant label.

    Raises
    ------
    ValueError
        The sequences are empty or differ in length.
    """
    if not first or len(first) != len(second):
        raise ValueError(
            f"kappa needs two non-empty label lists of equal length, got {len(first)} and {len(second)}"
        )
    observed = sum(a == b for a, b in zip(first, second, strict=True)) / len(first)
    left = Counter(first)
    right = Counter(second)
    expected = sum(left[label] * right[label] for label in left) / len(first) ** 2
    return 1.0 if expected == 1 else (observed - expected) / (1 - expected)


def reliabilities(
    by_judge: Mapping[str, Sequence[Comparison]], truth: Sequence[str] | None = None
) -> dict[str, Reliability]:
    """Compute each judge's reliability from its comparisons of the same pairs.

    Parameters
    ----------
    truth : the correct label of each pair ("A", "B" or "tie"), if known.
    """
    labels = {name: [one.preferred for one in verdicts] for name, verdicts in by_judge.items()}
    kappas: dict[str, list[float]] = {name: [] for name in by_judge}
    if truth is not None:
        kappas = {name: [cohen_kappa(verdicts, truth)] for name, verdicts in labels.items()}
    else:
        for one, other in combinations(labels, 2):
            kappa = cohen_kappa(labels[one], labels[other])
            kappas[one].append(kappa)
            kappas[other].append(kappa)
    return {
        name: Reliability(
            kappa=_mean(kappas[name]),
            flipped=_mean([one.flipped for one in verdicts]),
            confidence=_mean([one.confidence for one in verdicts]),
            tokens=_mean([one.tokens for one in verdicts]),
        )
        for name, verdicts in by_judge.items()
    }


def _mean(values: Sequence[float]) -> float:
    """Return the mean, or 0 without values."""
    return sum(values) / len(values) if values else 0.0
