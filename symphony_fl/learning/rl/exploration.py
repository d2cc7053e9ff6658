"""Exploration of tools that the model does not call by itself.

GRPO cannot learn a call that is never sampled. So each task gets extra episodes, which repeat one of its samples up to
a turn and then start a call of an unused tool. The model writes the arguments and all later turns. Such an episode
joins the group only if it beats every sample, since lowering an improbable call further would be unstable. It has no
importance weight, which would cancel its gradient.

Shapes: N tasks, G samples and E further episodes each.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import torch

from symphony_fl.learning.rl.grpo_loss import SAME
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.sampling import Rollout
from symphony_fl.learning.skills import Task


def sample_with_detours(
    gradient: PolicyGradient, tasks: Sequence[Task], seed: int | Sequence[int]
) -> Rollout:
    """Play each task's G samples, followed by one episode that explores at each of the first E turns.

    `seed` is one for all samples, or one for each.
    """
    settings = gradient.settings
    prompts = []
    turns = [0] * settings.samples + list(range(1, settings.explore + 1))
    for task in tasks:
        prompt = settings.form.prompt(gradient.policy.base, task)
        assert prompt.scenario is not None  # ensured by check_recipe
        prompts += [replace(prompt, scenario=replace(prompt.scenario, detour=turn)) for turn in turns]
    shape = (len(tasks), settings.samples)
    if isinstance(seed, Sequence):
        seeds_NG = np.reshape(seed, shape)
    else:
        seeds_NG = np.random.default_rng(seed).integers(2**32, size=shape)
    return gradient.sample(prompts, 1, seeds_NG[:, np.arange(len(turns)) % settings.samples].ravel().tolist())


def select_groups(rewards: torch.Tensor, samples: int) -> torch.Tensor:
    """Return the flat indices [N, G] of the episodes to train on, given all `rewards` [N, G + E]."""
    rows = torch.arange(rewards.numel()).view_as(rewards)
    for group, values in zip(rows, rewards, strict=True):
        if values.max() > values[:samples].max() + SAME:
            group[values[:samples].argmin()] = int(group[values.argmax()])
    return rows[:, :samples]
