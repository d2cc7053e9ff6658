"""A panel of judges against its members, with simulated judges of known accuracy on pairs with known labels.

The results, over seeds: mean accuracy with the half-width of its 95 % interval, tokens per pair, how often
the first answer was preferred (it is the better one in half of the pairs), the fraction of ties, and the
fraction of pairs on which swapping the answers changed a judge's preference (`flipped`). A tie counts half.
The rows:

    single        each judge alone, with swapping; one_order: without
    vote          the panel without discussion
    collab_eval   the panel
    stubborn      the panel with its best member replaced by one that always prefers the worse answer
    lazy          the same with one that always picks the first position
    examined      the `stubborn` panel without the members that fail screening on 100 labelled pairs
    gain          collab_eval minus the best single judge, paired by seed
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np

from symphony_fl.benchmarks.simulated_judges import SimulatedJudge, StubbornJudge, constructed_pair
from symphony_fl.learning.judges.collab_eval import CollabEval
from symphony_fl.learning.judges.pairwise import SwappedJudge, comparing_prompt
from symphony_fl.learning.judges.reliability import better_than_chance
from symphony_fl.learning.judges.verdicts import Comparison, Pair
from symphony_fl.metrics.statistics import Estimate, estimate

ACCURACIES = (0.70, 0.75, 0.80)
PLACE_BIAS = 0.3
FINAL = 0.75
GOLD = 100  # screening pairs, disjoint from the measured ones


def run(pairs: int = 1000, seeds: Sequence[int] = (0, 1, 2, 3, 4)) -> dict[str, Any]:
    """Compare simulated judges and panels of them on `pairs` pairs per seed.

    Returns the settings, the mean metrics of each judge and panel (`rows`), and the panel's `gain` in accuracy over
    its best member.
    """
    by_seed = [_run_seed(pairs, seed) for seed in seeds]
    names = by_seed[0].keys()
    rows = {name: _average_seeds([one[name] for one in by_seed]) for name in names}
    singles = [name for name in names if name.startswith("single ")]
    gains = [
        one["collab_eval"]["accuracy"] - max(one[name]["accuracy"] for name in singles) for one in by_seed
    ]
    return {
        "pairs": pairs,
        "seeds": list(seeds),
        "place_bias": PLACE_BIAS,
        "rows": rows,
        "gain": _describe_estimate(estimate(gains)),
    }


def _run_seed(count: int, seed: int) -> dict[str, dict[str, float]]:
    """Return the `_score_verdicts` metrics of every simulated judge and panel on `count` pairs, by row name."""
    truth = ["A" if draw else "B" for draw in np.random.default_rng([seed, 0x54]).integers(0, 2, count)]
    pairs = [constructed_pair(item, better) for item, better in enumerate(truth)]
    models = [
        SimulatedJudge(accuracy, 10 * seed + index, PLACE_BIAS) for index, accuracy in enumerate(ACCURACIES)
    ]
    panel = [SwappedJudge(model) for model in models]
    final = SwappedJudge(SimulatedJudge(FINAL, 10 * seed + 9, PLACE_BIAS))
    metrics: dict[str, dict[str, float]] = {}
    for accuracy, judge in zip(ACCURACIES, panel, strict=True):
        metrics[f"single {accuracy:.2f}"] = _score_verdicts(judge.compare(pairs), truth)
        metrics[f"one_order {accuracy:.2f}"] = _score_verdicts(_compare_unswapped(judge, pairs), truth)
    worst = SwappedJudge(StubbornJudge("worse"))
    gold = [constructed_pair(count + item, "AB"[item % 2]) for item in range(GOLD)]
    gold_truth = ["AB"[item % 2] for item in range(GOLD)]
    seated = [judge for judge in [*panel[:2], worst] if better_than_chance(judge.compare(gold), gold_truth)]
    panels = {
        "vote": CollabEval(panel, final, rounds=0, seed=seed),
        "collab_eval": CollabEval(panel, final, seed=seed),
        "stubborn": CollabEval([*panel[:2], worst], final, seed=seed),
        "lazy": CollabEval([*panel[:2], SwappedJudge(StubbornJudge())], final, seed=seed),
        "examined": CollabEval(seated, final, seed=seed),
    }
    return metrics | {name: _score_verdicts(judge.compare(pairs), truth) for name, judge in panels.items()}


def _compare_unswapped(judge: SwappedJudge, pairs: Sequence[Pair]) -> list[Comparison]:
    """Judge each pair with a single query in the given order, without the swapped query or bias correction."""
    outputs = judge.generate([comparing_prompt(pair, judge.criterion) for pair in pairs], choices=("A", "B"))
    return [
        Comparison("A" if output.text == "A" else "B", output.confidence, output.tokens) for output in outputs
    ]


def _score_verdicts(verdicts: Sequence[Comparison], truth: Sequence[str]) -> dict[str, float]:
    """Return the mean `accuracy`, preference for A (`first_place`), `flipped`, `ties` and `tokens` of the verdicts.

    `truth` names each pair's better answer, "A" or "B". A tie counts half in the first two.
    """
    right = [
        0.5 if verdict.preferred == "tie" else float(verdict.preferred == better)
        for verdict, better in zip(verdicts, truth, strict=True)
    ]
    first = [{"A": 1.0, "tie": 0.5, "B": 0.0}[verdict.preferred] for verdict in verdicts]
    return {
        "accuracy": float(np.mean(right)),
        "first_place": float(np.mean(first)),
        "flipped": float(np.mean([verdict.flipped for verdict in verdicts])),
        "ties": float(np.mean([verdict.preferred == "tie" for verdict in verdicts])),
        "tokens": float(np.mean([verdict.tokens for verdict in verdicts])),
    }


def _average_seeds(by_seed: Sequence[Mapping[str, float]]) -> dict[str, Any]:
    """Return the accuracy's `mean` and 95 % `half_width` over seeds, and the mean of each other metric."""
    return _describe_estimate(estimate(one["accuracy"] for one in by_seed)) | {
        name: float(np.mean([one[name] for one in by_seed]))
        for name in ("first_place", "flipped", "ties", "tokens")
    }


def _describe_estimate(interval: Estimate | None) -> dict[str, Any]:
    """Return a confidence interval as a dict of `mean` and `half_width`."""
    assert interval is not None
    return {"mean": interval.mean, "half_width": interval.half}
