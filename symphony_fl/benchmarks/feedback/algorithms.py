"""Comparison of the feedback algorithms on the same synthetic feedback.

One isolated agent trains only on feedback, with the recipe `feedback` and the given algorithm. Each run has
its own process, so that its peak memory can be measured.
"""

from __future__ import annotations

import tempfile
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path
from typing import TYPE_CHECKING, Any

from symphony_fl.learning.model.free_memory import read_peak_memory

if TYPE_CHECKING:
    import numpy as np

    from symphony_fl.config.options import Recipe
    from symphony_fl.learning.model.adapters import Policy

ALONE = (
    "agents=1",
    "strategy=isolated",
    "learner.steps=0",
    "tasks.held_out=100",
    "feedback.reference=start",  # safe here, because tasks are not trained
)
# PPO and GRPO average their loss over tokens, so the default KL weight of 5 would dominate it.
HELD_LESS = ("feedback.kl=1",)
WAYS = {
    "dpo": ("feedback.preferences=dpo",),
    "rrhf": ("feedback.preferences=rrhf",),
    "spin": ("feedback.preferences=none", "feedback.demonstrations=spin"),
    "sft": ("feedback.preferences=none", "feedback.demonstrations=sft"),
    "awr": ("feedback.preferences=none", "feedback.rewards=awr"),
    "grpo": ("feedback.preferences=grpo", *HELD_LESS),
    "rloo": ("feedback.preferences=rloo",),
    "ppo": ("feedback.preferences=ppo", *HELD_LESS),
}
"""Recipe overrides by algorithm."""
MEASURES = ("agreement", "win_rate", "skills")

Figures = dict[str, Any]


def learnt(overrides: Sequence[str], seed: int) -> Figures:
    """Train one agent in a fresh process with these overrides of the recipe `feedback`, and return its metrics.

    agreement      [before, after] accuracy on held-out preference pairs
    win_rate       [before, after] fraction of fresh answers that beat the initial adapter's
    skills         [before, after] greedy accuracy on the held-out tasks of the ten skills
    judge          the reward model's accuracy on held-out pairs, if there is one
    cpu_seconds    training time
    peak_mb        peak resident memory, of which torch and the model take about 300
    """
    with ProcessPoolExecutor(1, get_context("spawn")) as process:
        return process.submit(_train_and_measure, [*ALONE, *overrides, f"seed={seed}"]).result()


def learnt_here(overrides: Sequence[str], seed: int) -> dict[str, float]:
    """Train one agent as `learnt` does but in this process, which loads the model only once.

    Returns only the final `agreement` and `win_rate`.
    """
    recipe, policy, start = _load_agent([*ALONE, *overrides, f"seed={seed}"])
    with tempfile.TemporaryDirectory() as folder:
        store = Path(folder) / "feedback.sqlite"
        _train(recipe, policy, start, store)
        return _measure_preferences(recipe, policy, start, store)


def _train_and_measure(overrides: Sequence[str]) -> Figures:
    """Train one agent with these overrides of the recipe `feedback`, and return the metrics that `learnt` lists."""
    recipe, policy, start = _load_agent(overrides)
    with tempfile.TemporaryDirectory() as folder:
        store = Path(folder) / "feedback.sqlite"
        before = _measure_all(recipe, policy, start, store)
        begun = time.process_time()
        state = _train(recipe, policy, start, store)
        seconds = time.process_time() - begun
        after = _measure_all(recipe, policy, start, store)
    peak = read_peak_memory() / 1e6
    metrics: Figures = {name: [before[name], after[name]] for name in MEASURES}
    if "judge/head" in state:
        metrics["judge"] = _measure_reward_model(policy, state)
    return metrics | {"cpu_seconds": round(seconds, 1), "peak_mb": round(peak)}


def _load_agent(overrides: Sequence[str]) -> tuple[Recipe, Policy, np.ndarray]:
    """Return the recipe `feedback` with overrides, its policy, and the initial adapter that it holds, float32 [P]."""
    from symphony_fl.build.checks import check_recipe
    from symphony_fl.build.learners import recipe_policy, recipe_start
    from symphony_fl.config.recipe import load_recipe

    recipe = check_recipe(load_recipe("feedback", overrides))
    policy = recipe_policy(recipe)
    start, _ = recipe_start(recipe, policy)
    policy.set(start)
    return recipe, policy, start


def _train(recipe: Recipe, policy: Policy, start: np.ndarray, store: Path) -> dict[str, np.ndarray]:
    """Train agent 0's policy in place for all rounds, on the feedback `store`; return the learner's final state."""
    from symphony_fl.build.feedback import with_lessons
    from symphony_fl.build.learners import recipe_learner

    state: dict[str, np.ndarray] = {}
    for round_number in range(1, recipe.rounds + 1):
        plain = recipe_learner(recipe, policy, 0, None, {})
        learner = with_lessons(plain, recipe, policy, 0, start, store, b"")
        if state:
            learner.load_state(state)
        learner.improve(round_number, recipe.learner.steps)
        state = learner.state()
    return state


def _measure_preferences(recipe: Recipe, policy: Policy, start: np.ndarray, store: Path) -> dict[str, float]:
    """Return the policy's `agreement` with held-out pairs, and its `win_rate` against the initial adapter `start`."""
    from symphony_fl.build.feedback import feedback_figures

    metrics = feedback_figures(recipe, policy, 0, recipe.rounds, start, store)
    return {name: metrics[f"feedback/{name}"] for name in MEASURES[:2]}


def _measure_all(recipe: Recipe, policy: Policy, start: np.ndarray, store: Path) -> dict[str, float]:
    """Return the policy's `agreement`, `win_rate`, and greedy accuracy on the held-out tasks as `skills`."""
    from symphony_fl.build.components import held_out_tasks
    from symphony_fl.learning.rl.sampling import greedy_rewards

    tasks = held_out_tasks(recipe)
    rewards = greedy_rewards(
        policy.forward(train=False),
        policy.base.tokenizer,
        tasks,
        max_new_tokens=recipe.learner.max_new_tokens,
        batch_size=256,
    )
    return _measure_preferences(recipe, policy, start, store) | {"skills": sum(rewards) / len(rewards)}


def _measure_reward_model(policy: Policy, state: Mapping[str, np.ndarray]) -> float:
    """Return the reward model's accuracy on held-out preference pairs."""
    import torch

    from symphony_fl.learning.feedback.algorithms.reward_model import RewardModel
    from symphony_fl.learning.feedback.conversions import comparisons
    from symphony_fl.learning.rl.batches import encoded
    from symphony_fl.toy import taste

    judge = RewardModel(policy, state["judge/adapter"])
    judge.load_state({"adapter": state["judge/adapter"], "head": state["judge/head"]})
    held_out = taste.feedback("preference", 500, 1, held_out=True)
    pairs = [pair for content in held_out for pair in comparisons(content)]
    texts = [(p.prompt, p.chosen) for p in pairs] + [(p.prompt, p.rejected) for p in pairs]
    chosen, rejected = judge.rewards(encoded(policy.base.tokenizer, texts, torch.device("cpu"))).view(2, -1)
    return float((chosen > rejected).float().mean())
