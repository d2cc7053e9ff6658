"""Rewards and scores of completions.

A reward is any finite number and gives the advantages. A score lies in [0, 1] and gives the accuracy, the memory and
the shared reward. They differ only for reward functions and for plug-in skills that leave [0, 1].
"""

from __future__ import annotations

import math
from collections.abc import Sequence

import numpy as np
import torch

from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.skipped import StepNotFinite


def score_completions(
    tasks: Sequence[Task], texts: Sequence[str], ids: Sequence[list[int]] | None = None, step: int = 0
) -> tuple[np.ndarray, np.ndarray]:
    """Return the raw rewards and the scores in [0, 1], both float64 [B], of one text per task.

    Reward functions get one call per skill, with the completions' token `ids` and the global `step`. A verifier's
    non-finite reward gives the score NaN.
    """
    rewards, scores = np.zeros((2, len(tasks)))
    for name in dict.fromkeys(task.skill for task in tasks):
        skill = get_skill(name)
        rows = [row for row, task in enumerate(tasks) if task.skill == name]
        own_tasks = [tasks[row] for row in rows]
        own_texts = [texts[row] for row in rows]
        if isinstance(skill, PromptAnswer):
            own_ids = None if ids is None else [ids[row] for row in rows]
            rewards[rows], scores[rows] = skill.score(own_tasks, own_texts, own_ids, step)
        else:
            rewards[rows] = list(map(skill.verify, own_tasks, own_texts, strict=True))
            scores[rows] = np.where(np.isfinite(rewards[rows]), rewards[rows].clip(0.0, 1.0), math.nan)
    return rewards, scores


def score_groups(
    tasks: Sequence[Task], texts: Sequence[str], ids: Sequence[list[int]] | None = None, step: int = 0
) -> tuple[torch.Tensor, torch.Tensor]:
    """Return (rewards, scores), float32 [N, G], of texts grouped by task.

    A completion that no reward function applies to gets the mean of its group, and so no advantage.

    Raises
    ------
    StepNotFinite
        A skill returned a reward that is not finite.
    """
    repeated = [task for task in tasks for _ in range(len(texts) // len(tasks))]
    rewards, scores = score_completions(repeated, texts, ids, step)
    if np.isnan(scores).any():
        raise StepNotFinite(
            f"skill {repeated[np.isnan(scores).argmax()].skill!r} returned a reward that is not a number"
        )
    rewards_NG = torch.tensor(rewards, dtype=torch.float32).reshape(len(tasks), -1)
    means_N1 = rewards_NG.nanmean(dim=1, keepdim=True).nan_to_num()
    scores_NG = torch.tensor(scores, dtype=torch.float32).reshape(len(tasks), -1)
    return torch.where(rewards_NG.isnan(), means_N1, rewards_NG), scores_NG


def take_reward_metrics(skills: Sequence[str]) -> dict[str, float]:
    """Return and reset the metrics that the skills' reward functions have logged."""
    metrics: dict[str, float] = {}
    for skill in map(get_skill, skills):
        if isinstance(skill, PromptAnswer) and skill.rewards is not None:
            metrics |= skill.rewards.take_metrics()
    return metrics


def task_rewards(tasks: Sequence[Task], texts: Sequence[str]) -> torch.Tensor:
    """Return the rewards, float32 [N, G], of G consecutive texts per task. Raises as `score_groups` does."""
    return score_groups(tasks, texts)[0]
