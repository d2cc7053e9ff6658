"""Sample completions of held-out tasks, by the base model and by a trained agent."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass

from symphony_fl.build.components import held_out_tasks
from symphony_fl.build.learners import task_form
from symphony_fl.config.options import Recipe
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.prompts.context import readable_tasks
from symphony_fl.learning.rl.rewards import score_completions
from symphony_fl.learning.rl.sampling import generate
from symphony_fl.learning.skills import Task
from symphony_fl.learning.tasks.task_sampler import write_held_out
from symphony_fl.serving.finished_run import FinishedRun, RunAgent


@dataclass(frozen=True)
class Completion:
    """A completion's text and its reward in [0, 1]."""

    text: str
    reward: float


@dataclass(frozen=True)
class Sample:
    """A held-out task with the greedy completions of the base model and of the agent."""

    task: Task
    base: Completion
    agent: Completion


def sample(run: FinishedRun, agent: RunAgent, per_skill: int) -> dict[str, list[Sample]]:
    """Compare the base model's and the agent's greedy, scored completions of held-out tasks, grouped by skill.

    The first `per_skill` tasks that fit the context are used.
    """
    policy = run.policy(agent)
    longest = run.recipe.learner.max_new_tokens
    by_skill: dict[str, list[Task]] = defaultdict(list)
    held_out = write_held_out(policy, held_out_tasks(run.recipe))
    for task in readable_tasks(held_out, policy.base, task_form(run.recipe), longest):
        if len(by_skill[task.skill]) < per_skill:
            by_skill[task.skill].append(task)
    trained = {skill: _generate_completions(policy, run.recipe, tasks) for skill, tasks in by_skill.items()}
    with policy.without_adapter():
        base = {skill: _generate_completions(policy, run.recipe, tasks) for skill, tasks in by_skill.items()}
    return {
        skill: [Sample(*each) for each in zip(tasks, base[skill], trained[skill], strict=True)]
        for skill, tasks in by_skill.items()
    }


def _generate_completions(policy: Policy, recipe: Recipe, tasks: list[Task]) -> list[Completion]:
    """Complete the tasks greedily in one batch, and score each completion in [0, 1]."""
    form = task_form(recipe)
    rollout = generate(
        policy.forward(train=False),
        policy.base.tokenizer,
        [form.prompt(policy.base, task) for task in tasks],
        max_new_tokens=recipe.learner.max_new_tokens,
        temperature=0.0,
        seed=None,
        end_ids=policy.base.end_ids,
    )
    _, scores = score_completions(tasks, rollout.texts, rollout.list_completion_ids())
    return list(map(Completion, rollout.texts, scores.tolist(), strict=True))
