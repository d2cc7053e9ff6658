"""Paired comparison of runs that were evaluated on the same rows."""

from collections.abc import Mapping, Sequence
from pathlib import Path

import numpy as np

from symphony_fl.metrics.history import History

Scores = Mapping[int, np.ndarray]  # by seed: each row's score


def read_scores(run: Path) -> np.ndarray:
    """Return each held-out row's result at a run's last evaluation, averaged over the agents."""
    events = list(History(run / "history.jsonl").events("evaluate"))
    last = max(event.round for event in events)
    scores: np.ndarray = np.mean([list(map(int, one.solved)) for one in events if one.round == last], axis=0)
    return scores


def compute_margin(values: np.ndarray, clusters: Sequence[int] | Sequence[str] = ()) -> float:
    """Return half of the 95 % interval of a mean. Rows of one cluster, such as paraphrases, are not independent."""
    indices = np.unique(list(clusters) or range(len(values)), return_inverse=True)[1]
    sums = np.bincount(indices, weights=values - values.mean())
    return float(1.96 * sums.std(ddof=1) * len(sums) ** 0.5 / len(values))


def describe_difference(scores: Scores, others: Scores, clusters: Sequence[int] = ()) -> str:
    """Return the mean difference in points, with a 95 % interval over the rows or `clusters`.

    It uses the common seeds, or all if there are none.
    """
    if not (scores and others):
        return "not measured"
    seeds = sorted(scores.keys() & others.keys())
    ours, theirs = (np.mean([arm[seed] for seed in seeds or arm], axis=0) for arm in (scores, others))
    differences = 100 * (ours - theirs)
    margin = compute_margin(differences, clusters)
    each = ", ".join(f"{100 * np.mean(scores[seed] - others[seed]):+.1f}" for seed in seeds)
    text = f"{differences.mean():+.1f} ± {margin:.1f}"
    if not seeds:
        return f"{text} (other seeds)"
    return text + (f" (by seed: {each})" if len(seeds) > 1 else "")


def print_table(arms: Mapping[str, Scores], reference: str) -> None:
    """Print each arm's accuracy by seed, and the lead of `reference` over it."""
    for name, scores in arms.items():
        accuracies = ", ".join(f"seed {seed}: {values.mean():.3f}" for seed, values in sorted(scores.items()))
        lead = describe_difference(arms.get(reference, {}), scores)
        print(f"{name:24} {accuracies}" + (f"; {reference} leads by {lead}" if name != reference else ""))
