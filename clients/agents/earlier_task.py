"""Evaluation on the task of the run that `adapter.start` names, which shows forgetting."""

from __future__ import annotations

import logging
import random
from dataclasses import replace
from pathlib import Path
from statistics import fmean

from clients.agents.greedy_answers import answer_tasks
from symphony_fl.build.components import build_row_skill, held_out_tasks, install_sources
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError, load_run_of_adapter
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.skills import SkillError, Task
from symphony_fl.learning.tasks.task_sampler import write_held_out

logger = logging.getLogger(__name__)

MAX_ROWS = 200


def evaluate_earlier_task(policy: Policy, recipe: Recipe, round: int, shared: Path) -> dict[str, float]:
    """Return the policy's metrics on up to `MAX_ROWS` held-out rows of the earlier run; none if it had no rows.

    earlier/score, earlier/rows   the accuracy, or the raw reward if the run had no answers, and the number of rows
    earlier/unavailable           instead of both, if the run's rows or reward functions cannot be used

    The rows keep their prompts, unless this run has taken over their labels: after training, they are then asked as
    this run's model is served. `shared` is the folder in which simulated agents divide the work.
    """
    try:
        earlier = load_run_of_adapter(Path(recipe.adapter.start).expanduser())
        if earlier is None or not earlier.tasks.rows:
            return {}
        is_private = recipe.privacy.epsilon or earlier.privacy.epsilon
        if is_private and not all(rows.test for rows in earlier.tasks.rows):
            raise SkillError("it has no test rows, and its training rows may be protected")
        tasks = write_held_out(policy, held_out_tasks(earlier))
        asking = earlier
        tasks = random.Random(0).sample(tasks, min(len(tasks), MAX_ROWS))
        if round and _extends_labels(recipe, earlier):
            tasks = [_reframe(task, earlier, recipe) for task in tasks]
            asking = recipe
        folder = shared / "earlier"  # equal tasks may have another metric
        folder.mkdir(exist_ok=True, mode=0o700)
        answers = answer_tasks(policy, asking, tasks, asking.learner.max_new_tokens, folder)
    except (RecipeError, SkillError) as error:
        logger.warning("the earlier run's task was not evaluated: %s", error)
        return {"earlier/unavailable": 1.0}
    finally:
        install_sources(recipe)  # the runs' skills may have the same name
    score = fmean(answers.scores if earlier.has_answers else answers.rewards or answers.scores)
    return {"earlier/score": score, "earlier/rows": float(len(tasks))}


def _extends_labels(recipe: Recipe, earlier: Recipe) -> bool:
    """Return whether both runs have one skill, and the new one has all class labels of the earlier one."""
    if len(earlier.tasks.skills) != 1 or len(recipe.tasks.rows) != 1:
        return False
    return set() < set(earlier.tasks.rows[0].labels) <= set(recipe.tasks.rows[0].labels)


def _reframe(task: Task, earlier: Recipe, recipe: Recipe) -> Task:
    """Return a task of the earlier run with its input in the new run's template."""
    old, new = (build_row_skill(run, run.tasks.rows[0]) for run in (earlier, recipe))
    if task.example is not None and task.example.messages:  # such as a row with a system message
        *history, last = task.example.messages
        last = {**last, "content": old.extract_input(last["content"]).join(new.frame)}
        return (
            replace(task, example=replace(task.example, messages=(*history, last))) if old.template else task
        )
    return replace(task, prompt=old.extract_input(task.prompt).join(new.frame))
