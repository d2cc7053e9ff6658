"""A person's question becomes a task of a skill."""

from __future__ import annotations

from symphony_fl.learning.skills.base import ComputingSkill, ProposalError, Skill, Task
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.skills.questions import QuestionSkill


def requested_task(skill: Skill, question: str) -> Task | None:
    """Convert a question to a task, or return None if the skill cannot parse it.

    A skill that computes answers reads the question in its own form, and the task has the answer. Others take any
    question, put in their form, and the answer is not known: it is "".
    """
    if isinstance(skill, PromptAnswer):
        return skill.request(question)
    if isinstance(skill, ComputingSkill) and skill.computes_answer:
        for difficulty in skill.difficulties:
            try:
                task = skill.parse_proposal(question, difficulty)
            except ProposalError:
                continue
            return Task(skill.name, task.prompt, task.answer, difficulty, "requested")
        return None
    prompt = skill.form.prompt(f"Q: {question}") if isinstance(skill, QuestionSkill) else question
    return Task(skill.name, prompt, "", origin="requested")
