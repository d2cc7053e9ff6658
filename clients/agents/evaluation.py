"""Greedy evaluation on held-out tasks of trained and untrained skills (section 6.4), and export of the adapter.

The same answers calibrate the confidence of the agent's answers to requests (`symphony_fl/serving/confidence.py`).
With validation rows, the best adapter so far is evaluated and exported, so the results describe the exported files.
Without them, the last adapter is evaluated, and the start is exported instead if it scored higher. The results still
describe the last adapter then, because a score that was chosen on the held-out tasks would be biased.
"""

from __future__ import annotations

import math
import shutil
import time
from collections import Counter, defaultdict
from collections.abc import Container, Sequence
from pathlib import Path

import numpy as np

from clients.agents.audit import audit_adapter
from clients.agents.earlier_task import evaluate_earlier_task
from clients.agents.fair_start import score_likeliest_labels
from clients.agents.greedy_answers import Answers, answer_tasks, hash_tasks
from clients.agents.shared_work import open_shared_folder
from clients.agents.start_sample import answer_failing_sample
from clients.agents.validation import (
    compute_tolerance,
    keeps_last_adapter,
    score_uncorrected,
    validate_adapter,
)
from symphony_fl.build.components import held_out_tasks
from symphony_fl.build.generalization import harder_tasks, unseen_tasks
from symphony_fl.build.sources import get_source
from symphony_fl.config.options import Recipe
from symphony_fl.learning.memory.episodes import SOLVED
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.rl.sampling import mean_by_skill
from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.tasks.task_sampler import write_held_out
from symphony_fl.serving.confidence import write_curve
from symphony_fl.society.calibration import calibration_error, fit
from symphony_fl.storage.best_adapter import EXPORTED_ROUND, LAST_ADAPTER, BestAdapter, read_best_adapter
from symphony_fl.storage.completions import store_completions


def evaluation(
    policy: Policy, recipe: Recipe, number: int, round: int, folder: Path, corrected: Container[str] = ()
) -> tuple[dict[str, float], str]:
    """Evaluate agent `number`, and export its adapter to its state directory `folder`.

    Return the metrics, and a 1 or a 0 for every held-out task. The policy is left with the evaluated adapter. After
    training, `loss/held_out` is the cross-entropy per token of the rows' answers. See `validate_adapter` for
    `corrected`.
    """
    metrics = validate_adapter(policy, recipe, round, folder, corrected)
    is_validated = bool(metrics)
    if round and recipe.tracking.checkpoints:
        _save_checkpoint(policy, folder / "checkpoints", round, recipe.tracking.checkpoints)
    # A peer holds the last adapter, whichever is exported.
    audit = audit_adapter(policy, recipe) if round and not number and recipe.privacy.canaries else {}
    if round and is_validated and (best := read_best_adapter(folder)) is not None:
        _export_adapter(policy, folder / LAST_ADAPTER)
        policy.set(best.adapter)
    tasks = write_held_out(policy, held_out_tasks(recipe)) if recipe.rounds or recipe.has_scores else []
    if not tasks:
        _export_adapter(policy, folder / "adapter")
        return audit, ""
    start = time.perf_counter()
    shared = open_shared_folder(folder, round, drop_earlier=not recipe.asynchronous)
    with_loss = round > 0 and recipe.has_targets
    if not round and (answers := answer_failing_sample(policy, recipe, tasks, shared)):
        metrics["completions/sample"] = float(len(answers.by_index))
    else:
        answers = answer_tasks(
            policy, recipe, tasks, recipe.learner.max_new_tokens, shared, with_loss=with_loss
        )
    accuracies, solved = _summarize_answers(answers, recipe, number)
    if not round:
        metrics |= score_likeliest_labels(policy, recipe, answers, shared)
        if shared is None or not number:  # simulated agents have the same rows
            metrics |= _score_baselines(recipe, tasks)
    metrics |= accuracies | audit | {"seconds/evaluate": time.perf_counter() - start}
    if sample := answers.sample_completions(round, "test", recipe.tracking.completions):
        store_completions(folder, sample)
    may_stop_early = recipe.tasks.patience or recipe.limits.minutes or recipe.limits.divergence == "stop"
    if round in (0, recipe.rounds) or may_stop_early:
        metrics |= generalisation(policy, recipe)
        # A device must not load the data or the code that another recipe names.
        if recipe.adapter.start and shared is not None:
            metrics |= evaluate_earlier_task(policy, recipe, round, shared)
    curve = metrics["confidence/offset"], metrics["confidence/slope"]
    if is_validated or keeps_last_adapter(recipe):
        _export_adapter(policy, folder / "adapter")
        write_curve(folder, curve)
        return metrics, solved
    score = metrics["accuracy/mean"] if recipe.has_answers else metrics.get("reward/held_out", -math.inf)
    if recipe.is_taught and recipe.has_answers:
        score = score_uncorrected(answers, corrected)
    last = BestAdapter(policy.get(), round, score, hash_tasks(tasks), curve)
    return metrics | _export_better(policy, last, compute_tolerance(recipe, len(tasks)), folder), solved


def _export_better(policy: Policy, last: BestAdapter, tolerance: float, folder: Path) -> dict[str, float]:
    """Export the policy's adapter `last`, or the first one on the same tasks if that led by more than `tolerance`.

    Return the metric `EXPORTED_ROUND` in the second case.
    """
    start = read_best_adapter(folder)
    if start is None or start.rows != last.rows or start.round >= last.round:
        start = last
        start.save(folder)
    if last.criterion + tolerance >= start.criterion:
        _export_adapter(policy, folder / "adapter")
        write_curve(folder, last.curve)
        shutil.rmtree(folder / LAST_ADAPTER, ignore_errors=True)
        return {}
    _export_adapter(policy, folder / LAST_ADAPTER)
    with policy.holding(start.adapter):
        _export_adapter(policy, folder / "adapter")
    write_curve(folder, start.curve)
    return {EXPORTED_ROUND: float(start.round)}


def _score_baselines(recipe: Recipe, tasks: Sequence[Task]) -> dict[str, float]:
    """Return `baseline/*` for a run on one dataset. A private run has none, since they read the rows without noise."""
    names = [rows.name for rows in recipe.tasks.rows]
    if recipe.privacy.epsilon or len(names) != 1 or names != recipe.tasks.skills:
        return {}
    scores = get_source(recipe.tasks.rows[0]).score_baselines(get_skill(names[0]), tasks)
    return {f"baseline/{name}": score for name, score in scores.items()}


def _save_checkpoint(policy: Policy, folder: Path, round: int, count: int) -> None:
    """Export the policy's adapter as that of `round`, and delete all but the latest `count`."""
    folder.mkdir(exist_ok=True)
    _export_adapter(policy, folder / f"round-{round:06d}")
    for earlier in sorted(folder.glob("round-" + "[0-9]" * 6))[:-count]:
        shutil.rmtree(earlier)


def _export_adapter(policy: Policy, folder: Path) -> None:
    """Save the policy's adapter to `folder`, replacing each file atomically: a gateway may read it meanwhile."""
    staging = folder.with_name(".adapter.new")
    policy.save(staging)
    folder.mkdir(exist_ok=True)
    for file in staging.iterdir():
        file.replace(folder / file.name)
    staging.rmdir()


def held_out_accuracies(policy: Policy, recipe: Recipe, number: int) -> tuple[dict[str, float], str]:
    """Return the metrics of the policy's adapter for agent `number`, and a 1 or a 0 for every held-out task.

    accuracy/<skill>, accuracy/mean        for every skill of the run; their mean
    accuracy/own                           mean over the skills that the agent trains on
    accuracy_field/<field>                 for each field of structured answers
    unanswered/{logits,too_long}           tasks without an answer, by reason; they count as wrong
    confidence/{offset,slope}              the curve from confidence to the share of correct answers
    confidence/error                       calibration error of the raw confidence
    held_out/<skill>                       number of evaluated rows of a user's skill
    completions/*                          for rows: see `Answers.describe_completions`
    reward/held_out, reward/clipped        with reward functions: the mean reward, and the share out of range
    """
    tasks = write_held_out(policy, held_out_tasks(recipe))
    answers = answer_tasks(policy, recipe, tasks, recipe.learner.max_new_tokens)
    return _summarize_answers(answers, recipe, number)


def _summarize_answers(answers: Answers, recipe: Recipe, number: int) -> tuple[dict[str, float], str]:
    """Return the metrics that `held_out_accuracies` lists for agent `number`, and a 1 or a 0 per task."""
    tasks = answers.tasks
    scores = answers.scores
    answered = sorted(answers.by_index.items())
    accuracies = mean_by_skill(tasks, scores)
    own_skills = recipe.skills_of(number)
    metrics = {f"accuracy/{skill}": value for skill, value in accuracies.items()}
    metrics |= {f"unanswered/{reason}": float(count) for reason, count in answers.skips.items() if count}
    metrics["accuracy/mean"] = sum(accuracies.values()) / len(accuracies)
    metrics["accuracy/own"] = sum(accuracies[skill] for skill in own_skills) / len(own_skills)
    metrics |= {f"accuracy_field/{name}": value for name, value in answers.average_fields().items()}
    metrics |= {f"completions/{name}": value for name, value in answers.describe_completions().items()}
    if answers.loss is not None:
        metrics["loss/held_out"] = answers.loss
    counts = Counter(task.skill for task in tasks)
    metrics |= {f"held_out/{rows.name}": float(counts[rows.name]) for rows in recipe.tasks.rows}
    rewarded = [(tasks[index], answer) for index, answer in answered if np.isfinite(answer.reward)]
    if any(getattr(get_skill(task.skill), "has_rewards", one.reward != one.score) for task, one in rewarded):
        metrics["reward/held_out"] = float(np.mean([one.reward for _, one in rewarded]))
        metrics["reward/clipped"] = float(np.mean([_is_clipped(task, one.reward) for task, one in rewarded]))
    outcomes = [(answer.confidence, answer.score >= SOLVED) for _, answer in answered]
    metrics["confidence/offset"], metrics["confidence/slope"] = fit(outcomes).tolist()
    if outcomes:
        metrics["confidence/error"] = calibration_error(*np.array(outcomes, dtype=np.float64).T)
    return metrics, "".join(str(int(score >= SOLVED)) for score in scores)


def generalisation(policy: Policy, recipe: Recipe) -> dict[str, float]:
    """Return the greedy accuracies of the policy's adapter on untrained tasks.

    accuracy/unseen        mean over the skills of `tasks.unseen`; accuracy_unseen/<skill> of each
    accuracy/harder        mean over the tasks of `tasks.harder`; accuracy_harder/<skill>, accuracy_level/<difficulty>
    """
    metrics: dict[str, float] = {}
    if unseen := unseen_tasks(recipe):
        accuracies = mean_by_skill(unseen, _score_untrained(policy, recipe, unseen))
        metrics |= {f"accuracy_unseen/{skill}": value for skill, value in accuracies.items()}
        metrics["accuracy/unseen"] = sum(accuracies.values()) / len(accuracies)
    if harder := harder_tasks(recipe):
        scores = _score_untrained(policy, recipe, harder)
        metrics |= {f"accuracy_harder/{skill}": mean for skill, mean in mean_by_skill(harder, scores).items()}
        by_level: dict[int, list[float]] = defaultdict(list)
        for task, score in zip(harder, scores, strict=True):
            by_level[task.difficulty].append(score)
        metrics |= {
            f"accuracy_level/{level}": sum(values) / len(values) for level, values in by_level.items()
        }
        metrics["accuracy/harder"] = sum(scores) / len(scores)
    return metrics


def _score_untrained(policy: Policy, recipe: Recipe, tasks: Sequence[Task]) -> list[float]:
    """Return the greedy score of each task, raising the token limit to the largest that their skills need."""
    limit = max(recipe.learner.max_new_tokens, *(get_skill(task.skill).max_new_tokens for task in tasks))
    return answer_tasks(policy, recipe, tasks, limit).scores


def _is_clipped(task: Task, reward: float) -> bool:
    """Return whether a reward is outside its skill's range: `reward_range` for rows scored by reward, else [0, 1].

    Rows with another metric are never clipped.
    """
    skill = get_skill(task.skill)
    if not isinstance(skill, PromptAnswer):
        return not 0 <= reward <= 1
    return skill.metric == "reward" and not skill.reward_range[0] <= reward <= skill.reward_range[1]
