"""Prompts for users' inputs, with the template and stop strings of the run."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractContextManager, nullcontext
from os.path import commonprefix

from symphony_fl.build.learners import task_form
from symphony_fl.config.options import Recipe
from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.prompts.context import prompt_tokens
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.skills import SkillError, get_skill
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.skills.questions import QuestionSkill
from symphony_fl.learning.skills.requested import requested_task

TextSkill = PromptAnswer | QuestionSkill
"""A skill that makes a prompt of any text."""


def select_skill(recipe: Recipe, name: str = "") -> TextSkill | None:
    """Return the skill that renders a user's inputs: the named one, or the only candidate.

    None means that inputs are complete prompts.

    Raises
    ------
    SkillError
        The run has no such skill, or the choice among several would change the prompt.
    """
    tasks = recipe.tasks
    if name and name not in tasks.skills:
        raise SkillError(f"--skill {name}: must be one of {', '.join(tasks.skills)}")
    names = [name] if name else [rows.name for rows in tasks.rows] or tasks.skills
    if len(names) == 1:
        skill = get_skill(names[0])
        return skill if isinstance(skill, TextSkill) else None
    if any(rows.template or rows.rewards for rows in tasks.rows):
        raise SkillError(f"the run has several skills; choose one with --skill: {', '.join(names)}")
    return None


def render_input(policy: Policy, recipe: Recipe, skill: TextSkill | None, text: str) -> Prompt:
    """Return the prompt for a user's input. A text that is a complete few-shot prompt is not wrapped again."""
    form = task_form(recipe)
    if isinstance(skill, QuestionSkill) and text.endswith("\nA:") and not form.chat:
        return Prompt(text, skill.stop)
    task = None if skill is None else requested_task(skill, text)
    prompt = form.question(policy.base, text) if task is None else form.prompt(policy.base, task)
    return prompt.mark_input(text)


def keep_preamble(policy: Policy, prompts: Sequence[Prompt]) -> AbstractContextManager[None]:
    """Return a context that caches the preamble of a single prompt for later requests. A batch shares its start."""
    if len(prompts) != 1 or not (prompt := prompts[0]).preamble:
        return nullcontext()
    texts = [(prompt.preamble, prompt.whole), (prompt.text, prompt.whole)]
    return policy.keep_prefix(len(commonprefix(prompt_tokens(policy.base.tokenizer, texts))))
