"""The skills that can call a client's tools, and tasks that leave the owner's tools unloaded."""

from __future__ import annotations

from typing import TypeGuard

from symphony_fl.learning.skills.base import Skill, Task
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.skills.requested import requested_task


def needs_tools(skill: Skill) -> bool:
    """Return whether a skill was trained on episodes with tools."""
    return isinstance(skill, PromptAnswer) and skill.runs_tools


def accepts_tools(skill: Skill) -> TypeGuard[PromptAnswer]:
    """Return whether a skill can write calls, given a chat template. Classifiers, documents and databases cannot."""
    if type(skill) is PromptAnswer:
        return skill.metric == "tool_calls" or not skill.labels
    return needs_tools(skill)


def preview_task(skill: Skill, question: str) -> Task | None:
    """Return `requested_task` without the choice of an environment, which would load the owner's tools."""
    if isinstance(skill, PromptAnswer) and skill.runs_tools:
        return PromptAnswer.request(skill, question)
    return requested_task(skill, question)
