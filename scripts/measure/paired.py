"""Paired comparison of runs that were evaluated on the same rows."""

from collections.abc import Mapping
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


def describe_difference(scores: Scores, others: Scores) -> str:
    """Return the mean difference in points on the common seeds, with a 95 % interval over the rows."""
    seeds = sorted(scores.keys() & others.keys())
    if not seeds:
        return "no common seed"
    differences = 100 * np.mean([scores[seed] - others[seed] for seed in seeds], axis=0)
    margin = 1.96 * differences.std(ddof=1) / len(differences) ** 0.5
    each = ", ".join(f"{100 * np.mean(scores[seed] - others[seed]):+.1f}" for seed in seeds)
    return f"{differences.mean():+.1f} ± {margin:.1f}" + (f" (by seed: {each})" if len(seeds) > 1 else "")


def print_table(arms: Mapping[str, Scores], reference: str) -> None:
    """Print each arm's accuracy by seed, and the lead of `reference` over it."""
    for name, scores in arms.items():
        accuracies = ", ".join(f"seed {seed}: {values.mean():.3f}" for seed, values in sorted(scores.items()))
        lead = describe_difference(arms.get(reference, {}), scores)
        print(f"{name:24} {accuracies}" + (f"; {reference} leads by {lead}" if name != reference else ""))
