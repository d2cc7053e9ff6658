"""Summaries of evaluated rows: the mean with its interval, scores by skill, field and label, and confusions."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Sequence
from statistics import fmean
from typing import Any

from symphony_fl.identity.endorsements import wilson_interval
from symphony_fl.learning.skills.text import without_thoughts
from symphony_fl.metrics.statistics import estimate
from symphony_fl.serving.evaluation import Answered


def summarize_rows(rows: Sequence[Answered]) -> dict[str, Any]:
    """Return the mean score and reward with 95 % intervals, and the scores by skill, field and label.

    Scores are averaged as a run does: within each skill, then over the skills. A field is averaged over the rows whose
    answer has it. The most frequent fields and labels come first.
    """
    scores = {row.skill: list[float]() for row in rows}
    fields: dict[str, list[float]] = {}
    for row in rows:
        scores[row.skill].append(row.score)
        for name, score in row.fields.items():
            fields.setdefault(name, []).append(score)
    rewards = [row.reward for row in rows if row.reward is not None]
    mean = fmean(map(fmean, scores.values()))
    return {
        "score": mean,
        "interval": _estimate_interval(mean, list(scores.values())),
        "skills": {name: fmean(values) for name, values in scores.items()},
        "fields": {name: fmean(fields[name]) for name in sorted(fields, key=lambda name: -len(fields[name]))},
        "labels": score_labels(rows),
        "replaced": sum(row.replaced for row in rows),
        "replaced_right": sum(
            row.replaced and row.prediction == without_thoughts(row.answer).strip() for row in rows
        ),
        "reward": fmean(rewards) if rewards else None,
        "reward_interval": _estimate_bounds(rewards),
    }


def count_confusions(rows: Sequence[Answered]) -> Counter[tuple[str, str]]:
    """Count (gold, predicted) labels. An empty prediction stands for any text that is not a label."""
    return Counter((without_thoughts(row.answer).strip(), row.label) for row in rows if row.label is not None)


def score_labels(rows: Sequence[Answered]) -> dict[str, dict[str, float]]:
    """Return each gold label's rows, precision, recall and F1."""
    confusions = count_confusions(rows)
    gold = Counter[str]()
    predicted = Counter[str]()
    for (label, prediction), count in confusions.items():
        gold[label] += count
        predicted[prediction] += count
    return {
        label: {
            "rows": count,
            "precision": confusions[label, label] / (predicted[label] or 1),
            "recall": confusions[label, label] / count,
            "f1": 2 * confusions[label, label] / (count + predicted[label]),
        }
        for label, count in gold.most_common()
    }


def _estimate_interval(mean: float, groups: Sequence[Sequence[float]]) -> tuple[float, float] | None:
    """Return the 95 % interval of the mean score over `groups`, one per skill; None for a single partial score.

    It is Wilson's, or Student's for partial credit in groups of equal size. Unequal sizes reduce the effective rows.
    """
    scores = [score for group in groups for score in group]
    if set(scores) <= {0.0, 1.0} or len(set(map(len, groups))) > 1:
        return wilson_interval(mean, len(groups) ** 2 / math.fsum(1 / len(group) for group in groups))
    bounds = _estimate_bounds(scores)
    return bounds and (max(0.0, bounds[0]), min(1.0, bounds[1]))


def _estimate_bounds(values: Sequence[float]) -> tuple[float, float] | None:
    """Return Student's 95 % confidence interval of the mean; None with fewer than two values."""
    mean = estimate(values)
    return None if mean is None or mean.half is None else (mean.mean - mean.half, mean.mean + mean.half)
