"""An agent's units of privacy, as the learner draws them."""

from __future__ import annotations

from dataclasses import replace

from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer


def list_units(skill: PromptAnswer, column: str) -> list[list[int]]:
    """Return the indices of each of an agent's units. Raises SkillError for a missing column or value."""
    return [unit.indices for unit in replace(skill, privacy_unit=column).list_units()]
