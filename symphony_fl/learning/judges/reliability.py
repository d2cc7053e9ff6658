"""How far judges can be relied on: agreement beyond chance, preference for a place, cost.

Raw agreement flatters: two judges that both say A nine times out of ten agree often by chance. Cohen's kappa (Cohen, "A
Coefficient of Agreement for Nominal Scales", 1960) takes that out.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from itertools import combinations

from symphony_fl.learning.judges.verdicts import Comparison

SURE = 0.95  # that a judge is better than chance


def better_than_chance(given: Sequence[Comparison], truth: Sequence[str]) -> bool:
    """Whether a judge may sit on a panel, by pairs of which the truth is known (gold questions).

    An exact binomial test on the pairs for which it named an answer. Who keeps to a place named none, since every pair
    is asked in both orders, and fails; so does who names the worse answer.

    Parameters
    ----------
    truth : "A" or "B" for each pair.
    """
    from scipy.stats import binomtest  # a second of CPU, which who has no judges need not spend

    named = [
        one.preferred == better for one, better in zip(given, truth, strict=True) if one.preferred != "tie"
    ]
    return any(named) and float(binomtest(sum(named), len(named), alternative="greater").pvalue) < 1 - SURE


@dataclass(frozen=True)
class Reliability:
    """Of one judge over a set of pairs.

    Attributes
    ----------
    kappa : the mean of Cohen's kappa with each other judge; with the truth where it is known.
    flipped : share of pairs on which it kept to a place when the answers changed places.
    confidence : its mean.
    tokens : per pair.
    """

    kappa: float
    flipped: float
    confidence: float
    tokens: float


def cohen_kappa(first: Sequence[Hashable], second: Sequence[Hashable]) -> float:
    """(p_o - p_e) / (1 - p_e), in [-1, 1]; 1 where both always say the same one thing.

    Raises
    ------
    ValueError
        The sequences are empty or not of one length.
    """
    if not first or len(first) != len(second):
        raise ValueError(
            f"kappa needs two non-empty label lists of equal length, got {len(first)} and {len(second)}"
        )
    observed = sum(a == b for a, b in zip(first, second, strict=True)) / len(first)
    left, right = Counter(first), Counter(second)
    chance = sum(left[label] * right[label] for label in left) / len(first) ** 2
    return 1.0 if chance == 1 else (observed - chance) / (1 - chance)


def reliabilities(
    by_judge: Mapping[str, Sequence[Comparison]], truth: Sequence[str] | None = None
) -> dict[str, Reliability]:
    """Of each judge, over the same pairs.

    Parameters
    ----------
    truth : what is right for each pair ("A", "B" or "tie"), where it is known.
    """
    labels = {name: [one.preferred for one in given] for name, given in by_judge.items()}
    kappas: dict[str, list[float]] = {name: [] for name in by_judge}
    if truth is not None:
        kappas = {name: [cohen_kappa(given, truth)] for name, given in labels.items()}
    else:
        for one, other in combinations(labels, 2):
            kappa = cohen_kappa(labels[one], labels[other])
            kappas[one].append(kappa)
            kappas[other].append(kappa)
    return {
        name: Reliability(
            kappa=_mean(kappas[name]),
            flipped=_mean([one.flipped for one in given]),
            confidence=_mean([one.confidence for one in given]),
            tokens=_mean([one.tokens for one in given]),
        )
        for name, given in by_judge.items()
    }


def _mean(values: Sequence[float]) -> float:
    return sum(values) / len(values) if values else 0.0
