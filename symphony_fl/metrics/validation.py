"""A run's validation curve, and the detection of a plateau."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from statistics import fmean

from symphony_fl.metrics.history import History

PREFIX = "validation/"
MIN_GAIN = 0.01  # share of the best loss, or of the reward gained so far, by which a validation must improve


def read_validation(history: History, round: int) -> dict[str, float]:
    """Return the means over agents of a round's validation, by name without the prefix; empty if it had none.

    Agents report it with the round's evaluation, or else with the next round's training.
    """
    values: dict[str, list[float]] = defaultdict(list)
    for kind, reported_round in (("evaluate", round), ("train", round + 1)):
        for event in history.events(kind, reported_round):
            for name, value in event.metrics.items():
                if name.startswith(PREFIX):
                    values[name.removeprefix(PREFIX)].append(value)
        if values:
            break
    return {name: fmean(reported) for name, reported in values.items()}


def read_validation_curve(history: History) -> dict[int, dict[str, float]]:
    """Return `read_validation` for every round that was validated."""
    rounds = {*history.rounds("evaluate"), *(round - 1 for round in history.rounds("train"))}
    return {round: point for round in sorted(rounds) if (point := read_validation(history, round))}


def count_stale_validations(points: Sequence[Mapping[str, float]]) -> int:
    """Count the validations since the last one that improved the best reward or loss, for early stopping.

    An improvement must exceed `MIN_GAIN` of the best loss, or of the reward gained since the first validation.
    """
    stale = 0
    first = None
    reward = None
    loss = None
    for point in points:
        stale += 1
        if "reward" in point:
            first = point["reward"] if first is None else first
            if reward is None or point["reward"] > reward + MIN_GAIN * (reward - first):
                stale = 0
                reward = point["reward"]
        if "loss" in point and (loss is None or point["loss"] < (1 - MIN_GAIN) * loss):
            stale = 0
            loss = point["loss"]
    return stale
