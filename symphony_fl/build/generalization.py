"""Untrained tasks that measure generalisation (the paper, section 6.4).

`tasks.unseen` names skills that no agent of the run trains on, `tasks.harder` levels above those that are
trained. Both are drawn from the reserved tenth of all prompts (`learning/tasks/`), like every held-out task.
"""

from __future__ import annotations

from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError
from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.tasks.task_sampler import held_out, held_out_level


def unseen_tasks(recipe: Recipe) -> list[Task]:
    """Return `tasks.held_out` evaluation tasks of each untrained skill in `tasks.unseen`. Raises SkillError."""
    return held_out(recipe.tasks.unseen, recipe.tasks.held_out, recipe.tasks.held_out_seed)


def harder_tasks(recipe: Recipe) -> list[Task]:
    """Return `tasks.held_out` evaluation tasks of each untrained skill:difficulty level in `tasks.harder`.

    Raises
    ------
    RecipeError
        An item is not of the form skill:difficulty.
    SkillError
        As `held_out_level` does.
    """
    options = recipe.tasks
    tasks: list[Task] = []
    for entry in options.harder:
        skill, _, level = entry.rpartition(":")
        if not skill or not level.isdecimal() or len(level) > 4:
            raise RecipeError(f"tasks.harder = {entry!r}: must look like skill:difficulty")
        tasks += held_out_level(skill, int(level), options.held_out, options.held_out_seed)
    return tasks


def check_generalization(recipe: Recipe) -> None:
    """Check that the generalisation tasks exist and that no agent trains on them.

    Raises
    ------
    RecipeError, SkillError
        Names the field, its value and the allowed values.
    """
    options = recipe.tasks
    for field, names in (("unseen", options.unseen), ("harder", options.harder)):
        if len(set(names)) != len(names):
            raise RecipeError(f"tasks.{field} = {names}: must not contain duplicates")
    for skill in options.unseen:
        if skill in options.skills:
            raise RecipeError(
                f"tasks.unseen = {skill!r}: is also in tasks.skills; an unseen skill must not be trained on"
            )
    unseen_tasks(recipe)
    for task in harder_tasks(recipe):
        if task.skill in options.skills and task.difficulty in get_skill(task.skill).difficulties:
            entry = f"{task.skill}:{task.difficulty}"
            raise RecipeError(
                f"tasks.harder = {entry!r}: this level is used in training; choose a skill that is not in tasks.skills"
            )
