"""Best-of-eight selection by a verifier trained on the agent's own answers (V-STaR).

Accuracy on held-out tasks, as the mean over seeds with the half-width of the 95 % interval:

    one        a single answer
    majority   the most frequent answer; the first in case of a tie
    verifier   the answer with the verifier's highest score
    possible   at least one of the eight is correct (pass@8), an upper bound
    gain       verifier minus majority, paired by seed

The agent has the initial adapter of the recipe `given_tasks`.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from typing import Any

from symphony_fl.metrics.statistics import estimate

SAMPLES = 8
TASKS = 2000  # on which the verifier trains
STEPS = 150  # of its optimizer
BATCH = 32  # pairs per step


def run(seeds: Sequence[int] = (0, 1, 2)) -> dict[str, Any]:
    """Return the accuracy of each way to choose among eight answers, as `mean` and 95 % `half_width` over seeds.

    The keys are those of the module docstring, `pairs` (the verifier's training pairs) and `seeds`.
    """
    by_seed = [_run_seed(seed) for seed in seeds]
    rows = {name: [one[name] for one in by_seed] for name in by_seed[0]}
    rows["gain"] = [one["verifier"] - one["majority"] for one in by_seed]
    estimates = {name: estimate(values) for name, values in rows.items()}
    return {"seeds": list(seeds)} | {
        name: {"mean": one.mean, "half_width": one.half} for name, one in estimates.items() if one is not None
    }


def _run_seed(seed: int) -> dict[str, float]:
    """Train a verifier, and return the held-out accuracy of each way to choose among `SAMPLES` answers.

    The keys are `one`, `majority`, `verifier` and `possible` (pass@8), and `pairs`, the number of training pairs.
    """
    from symphony_fl.build.components import held_out_tasks
    from symphony_fl.build.learners import grpo_settings, recipe_policy, recipe_start
    from symphony_fl.config.recipe import load_recipe
    from symphony_fl.learning.feedback.algorithms.verifier import Verifier
    from symphony_fl.learning.rl.policy_gradient import PolicyGradient
    from symphony_fl.learning.skills import get_skill
    from symphony_fl.learning.tasks.task_sampler import TaskSampler

    recipe = load_recipe("given_tasks", [f"seed={seed}", "tasks.held_out=50", "learner.learning_rate=1e-3"])
    policy = recipe_policy(recipe)
    start, _ = recipe_start(recipe, policy)
    policy.set(start)
    gradient = PolicyGradient(policy, grpo_settings(recipe))
    verifier = Verifier(gradient, start, samples=SAMPLES)
    practice = TaskSampler(recipe.tasks.skills, seed).sample(TASKS, 1, 0)
    pairs = verifier.train(practice, STEPS, BATCH, seed)

    tasks = held_out_tasks(recipe)
    texts = gradient.answers(tasks, SAMPLES, seed).texts
    shares: defaultdict[str, float] = defaultdict(float)
    for index, task in enumerate(tasks):
        answers = texts[index * SAMPLES : (index + 1) * SAMPLES]
        skill = get_skill(task.skill)
        scores = [score.value for score in verifier.score(task.prompt, answers)]
        shares["one"] += skill.verify(task, answers[0])
        shares["majority"] += skill.verify(task, Counter(answers).most_common(1)[0][0])
        shares["verifier"] += skill.verify(task, answers[scores.index(max(scores))])
        shares["possible"] += max(skill.verify(task, answer) for answer in answers)
    return {name: total / len(tasks) for name, total in shares.items()} | {"pairs": float(pairs)}
