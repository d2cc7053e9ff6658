"""The screening of a judge on pairs with known answers."""

from __future__ import annotations

from collections.abc import Sequence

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
