"""Each algorithm on the same synthetic feedback, side by side.

One agent without neighbours learns from feedback alone, by the recipe `feedback` with that algorithm; each in a process
of its own, for its memory.
"""

from __future__ import annotations

import resource
import tempfile
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ProcessPoolExecutor
from multiprocessing import get_context
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    import numpy as np

    from symphony_fl.config.options import Recipe
    from symphony_fl.learning.model.adapters import Policy

ALONE = (
    "agents=1",
    "strategy=isolated",
    "learner.steps=0",
    "tasks.held_out=100",
    "feedback.reference=start",  # no task is learnt that this could undo
)
# Of PPO and GRPO: their losses are a mean over tokens, which the default of 5 outweighs.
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
"""Algorithm -> what it changes of the recipe."""
MEASURES = ("agreement", "win_rate", "skills")

Figures = dict[str, Any]


def learnt(overrides: Sequence[str], seed: int) -> Figures:
    """One agent's figures with these changes of the recipe `feedback`, from a process of its own.

    agreement, win_rate, skills    [before, after]: share of held-out pairs in which the preferred answer is the more
                                   probable one; share of fresh answers that beat one of the adapter before; greedy
                                   accuracy on the held-out tasks of the ten skills
    judge                          the reward model's share of held-out pairs, where there is one
    cpu_seconds                    of learning
    peak_mb                        resident memory of the process, of which torch and the model are about 300
    """
    with ProcessPoolExecutor(1, get_context("spawn")) as process:
        return process.submit(_learnt, [*ALONE, *overrides, f"seed={seed}"]).result()


def learnt_here(overrides: Sequence[str], seed: int) -> dict[str, float]:
    """agreement and win_rate afterwards, and nothing else: by this process, which loads the model once."""
    recipe, policy, start = _ready([*ALONE, *overrides, f"seed={seed}"])
    with tempfile.TemporaryDirectory() as folder:
        store = Path(folder) / "feedback.sqlite"
        _teach(recipe, policy, start, store)
        return _taste(recipe, policy, start, store)


def _learnt(overrides: Sequence[str]) -> Figures:
    recipe, policy, start = _ready(overrides)
    with tempfile.TemporaryDirectory() as folder:
        store = Path(folder) / "feedback.sqlite"
        before = _measured(recipe, policy, start, store)
        begun = time.process_time()
        state = _teach(recipe, policy, start, store)
        seconds = time.process_time() - begun
        after = _measured(recipe, policy, start, store)
    peak = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1000
    figures: Figures = {name: [before[name], after[name]] for name in MEASURES}
    if "judge/head" in state:
        figures["judge"] = _judge_accuracy(policy, state)
    return figures | {"cpu_seconds": round(seconds, 1), "peak_mb": round(peak)}


def _ready(overrides: Sequence[str]) -> tuple[Recipe, Policy, np.ndarray]:
    """The recipe, and the model with the adapter that the agent begins with, float32 [P]."""
    from symphony_fl.build.checks import check_recipe
    from symphony_fl.build.learners import recipe_policy, recipe_start
    from symphony_fl.config.recipe import load_recipe

    recipe = check_recipe(load_recipe("feedback", overrides))
    policy = recipe_policy(recipe)
    start, _ = recipe_start(recipe, policy)
    policy.set(start)
    return recipe, policy, start


def _teach(recipe: Recipe, policy: Policy, start: np.ndarray, store: Path) -> dict[str, np.ndarray]:
    """All rounds; the learner's state at the end."""
    from symphony_fl.build.feedback import with_lessons
    from symphony_fl.build.learners import recipe_learner

    state: dict[str, np.ndarray] = {}
    for number in range(1, recipe.rounds + 1):
        plain = recipe_learner(recipe, policy, 0, None, {})
        learner = with_lessons(plain, recipe, policy, 0, start, store, b"")
        if state:
            learner.load_state(state)
        learner.improve(number, recipe.learner.steps)
        state = learner.state()
    return state


def _taste(recipe: Recipe, policy: Policy, start: np.ndarray, store: Path) -> dict[str, float]:
    from symphony_fl.build.feedback import feedback_figures

    figures = feedback_figures(recipe, policy, 0, recipe.rounds, start, store)
    return {name: figures[f"feedback/{name}"] for name in MEASURES[:2]}


def _measured(recipe: Recipe, policy: Policy, start: np.ndarray, store: Path) -> dict[str, float]:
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
    return _taste(recipe, policy, start, store) | {"skills": sum(rewards) / len(rewards)}


def _judge_accuracy(policy: Policy, state: Mapping[str, np.ndarray]) -> float:
    """The share of held-out pairs whose preferred answer the reward model gives more."""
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
