"""Validation of an agent's adapter on rows that are neither trained on nor reported as the result.

The best adapter has the lowest loss if the run trains on answers, because a loss varies less than an accuracy.
Otherwise it has the highest reward, also on a database, where many queries are right.
On control questions, it is the last adapter that is not clearly worse than the start. Whitened steps gain most as their
rate decays, so there it is the last adapter whose loss is not clearly above the lowest.
Each agent selects its own, so devices need not reveal their rows.
"""

from __future__ import annotations

import math
import time
from collections.abc import Container
from pathlib import Path
from statistics import fmean

from clients.agents.greedy_answers import Answers, answer_tasks, hash_tasks
from clients.agents.shared_work import open_shared_folder
from symphony_fl.build.components import list_validation_tasks
from symphony_fl.build.sources import get_source
from symphony_fl.config.options import Recipe
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.selfplay.gate import compute_share
from symphony_fl.learning.skills.base import CONTROL
from symphony_fl.storage.best_adapter import BestAdapter, read_best_adapter
from symphony_fl.storage.completions import store_completions
from symphony_fl.storage.validation_scores import read_validation_scores, store_validation_score

CONTROL_TOLERANCE = 0.07  # two of 32 questions, about the standard error of a paired difference
TAUGHT_TOLERANCE = 0.02  # of the score, which corrections may cost
TAUGHT_ROWS = 2  # or as many tasks, since fewer differ by chance
MAX_TAUGHT_TOLERANCE = 0.05
LOSS_TOLERANCE = 2.0  # over the root of the number of rows: a quarter of the loss on 64 rows


def validate_adapter(
    policy: Policy, recipe: Recipe, round: int, folder: Path, corrected: Container[str] = ()
) -> dict[str, float]:
    """Validate the policy's adapter as that of `round`, store it if it is the best, and return the metrics.

    A run from `teach` chooses the best one without the tasks whose prompts were `corrected`.

    validation/{score,reward,loss}   the metric's mean, the mean reward, and the cross-entropy per answer token
    validation/{rows,best_round}     the number of rows, and the round of the best adapter so far
    validation/*                     the statistics of `Answers.describe_completions`
    """
    if not (tasks := list_validation_tasks(recipe)):
        return {}
    start = time.perf_counter()
    is_supervised = bool(getattr(recipe.learner, "supervised", 0)) and not any(
        get_source(rows).is_generated or rows.has_tools for rows in recipe.tasks.rows
    )
    shared = open_shared_folder(folder, round, drop_earlier=not recipe.asynchronous)
    answers = answer_tasks(
        policy, recipe, tasks, recipe.learner.max_new_tokens, shared, with_loss=is_supervised
    )
    metrics = answers.describe_completions() | {"score": fmean(answers.scores), "rows": float(len(tasks))}
    if rewards := answers.rewards:
        metrics["reward"] = fmean(rewards)
    if answers.loss is not None:
        metrics["loss"] = answers.loss
    criterion = -metrics.get("loss", math.inf) if is_supervised else metrics.get("reward", -math.inf)
    best = read_best_adapter(folder)
    rows = hash_tasks(tasks)
    is_control = all(task.origin == CONTROL for task in tasks)
    tolerance = max(CONTROL_TOLERANCE * is_control, compute_tolerance(recipe, len(tasks)))
    if recipe.is_taught:
        criterion = score_uncorrected(answers, corrected)
    if tolerance and best is not None and best.rows == rows:  # the start's criterion stays the bar
        criterion = min(criterion + tolerance, best.criterion)
    is_whitened = is_supervised and recipe.has_whitened_steps and not recipe.is_taught
    if is_whitened and best is not None and best.round and best.rows == rows:
        criterion = _tolerate_noise(criterion, best.criterion, len(tasks))
    if best is None or best.rows != rows or keeps_last_adapter(recipe) or criterion >= best.criterion:
        best = BestAdapter(policy.get(), round, criterion, rows)
        best.save(folder)
    if recipe.selfplay.name != "none" and not is_control:
        store_validation_score(folder, round, metrics["score"], rows, len(tasks))
    metrics["best_round"] = float(best.round)
    if sample := answers.sample_completions(round, "validation", recipe.tracking.completions):
        store_completions(folder, sample)
    named = {f"validation/{name}": value for name, value in metrics.items()}
    return named | {"seconds/validate": time.perf_counter() - start}


def keeps_last_adapter(recipe: Recipe) -> bool:
    """Return whether a run's feedback may trade any held-out score for a gain that is not measured."""
    return recipe.feedback.name != "none" and not recipe.is_taught


def score_uncorrected(answers: Answers, corrected: Container[str]) -> float:
    """Return the mean score without the corrected tasks, whose gain would hide a loss on the others."""
    pairs = zip(answers.tasks, answers.scores, strict=True)
    return fmean([score for task, score in pairs if task.prompt not in corrected] or [0.0])


def compute_tolerance(recipe: Recipe, tasks: int) -> float:
    """Return how far a score on this many tasks may fall below the start's before the start is exported."""
    tolerance = min(max(TAUGHT_TOLERANCE, TAUGHT_ROWS / tasks), MAX_TAUGHT_TOLERANCE)
    return tolerance + 1e-9 if recipe.is_taught else 0.0


def _tolerate_noise(criterion: float, best: float, rows: int) -> float:
    """Raise a negated loss to the `best` one if so few rows cannot tell them apart."""
    lowest = best * (1 + LOSS_TOLERANCE / math.sqrt(rows))
    return best if lowest <= criterion < best else criterion


def read_selfplay_share(recipe: Recipe, round: int, folder: Path) -> float | None:
    """Return the factor by which falling validation scores scale down self-play in a round.

    Return None without self-play or stored validation scores.
    """
    if recipe.selfplay.name == "none" or not recipe.tasks.validation:
        return None
    stored = read_validation_scores(folder)
    return compute_share(stored.list_before(round), stored.count) if stored.scores else None


def is_due_before(recipe: Recipe, round: int) -> bool:
    """Return whether training in `round` begins with a validation of the previous round, which no evaluation covers.

    The previous round's updates arrive with this round's message, so this needs no message of its own.
    """
    tasks = recipe.tasks
    previous = round - 1
    return bool(tasks.validation and previous % tasks.validate_every == 0 and previous % tasks.evaluate_every)
