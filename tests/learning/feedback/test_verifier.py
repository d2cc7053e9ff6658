"""A verifier on the toy model: it tells an agent's right answers from its wrong ones, on tasks it never saw."""

from __future__ import annotations

import numpy as np
import pytest
import torch

from symphony_fl.build.components import held_out_tasks
from symphony_fl.build.learners import grpo_settings, recipe_policy, recipe_start
from symphony_fl.config.recipe import load_recipe
from symphony_fl.learning.feedback.algorithms.verifier import Verifier
from symphony_fl.learning.judges.verdicts import Pair
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.skills import get_skill
from symphony_fl.learning.tasks.task_sampler import TaskSampler

torch.set_num_threads(1)


@pytest.mark.integration
def test_the_better_answer_is_the_more_probable_one() -> None:
    recipe = load_recipe("given_tasks", ["tasks.held_out=15", "learner.learning_rate=1e-3"])
    policy = recipe_policy(recipe)
    start, _ = recipe_start(recipe, policy)
    policy.set(start)
    gradient = PolicyGradient(policy, grpo_settings(recipe))
    verifier = Verifier(gradient, start, samples=4)
    tasks = held_out_tasks(recipe)
    answers = gradient.answers(tasks, 4, seed=1).texts
    groups = [answers[place : place + 4] for place in range(0, len(answers), 4)]

    def chosen() -> float:
        """The share of tasks whose best answer, by the verifier, is right."""
        right = 0.0
        for task, group in zip(tasks, groups, strict=True):
            scores = [score.value for score in verifier.score(task.prompt, group)]
            right += get_skill(task.skill).verify(task, group[scores.index(max(scores))])
        return right / len(tasks)

    before = chosen()
    learnt = verifier.train(TaskSampler(recipe.tasks.skills, 0).sample(500, 1, 0), steps=40, batch=32, seed=0)
    assert learnt > 100 and chosen() > before + 0.1
    assert np.array_equal(policy.get(), start), "the agent answers as before"

    pair = Pair(tasks[0].prompt, tasks[0].answer, tasks[0].answer * 2)
    (turned,) = verifier.compare([Pair(pair.prompt, pair.b, pair.a)])
    (asked,) = verifier.compare([pair])
    assert {turned.preferred, asked.preferred} == {"A", "B"} and turned.confidence == asked.confidence
    best, worst = (score.value for score in verifier.score(pair.prompt, [pair.a, pair.b]))
    assert (best > worst) == (asked.preferred == "A")
    assert verifier.score("reverse ab", []) == [] and verifier.train([], 1, 1, 0) == 0
