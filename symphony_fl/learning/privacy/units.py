"""The units of privacy: the examples of one row, or of all rows with one value in a column."""

from __future__ import annotations

from collections import defaultdict

from symphony_fl.data.errors import DataError
from symphony_fl.learning.skills.base import SkillError
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer


def list_units(skill: PromptAnswer, column: str) -> list[list[int]]:
    """Return the indices of each of an agent's units. Raises SkillError for a missing column or value.

    A unit that a partition divides goes whole to the agent with its first row, since each holder would spend on it.
    """
    rows = skill.load_rows()
    examples, numbers = rows.examples, rows.examples.list_numbers()
    try:
        values = examples.column(column) if column else numbers
    except DataError as error:
        raise SkillError(f"--privacy-unit: {error}") from None
    units: dict[str | int, list[int]] = defaultdict(list)
    parts = [skill] if skill.files else skill.list_parts()
    for index in sorted(index for part in parts for index in part.own_rows.tolist()):
        name = "" if values[index] is None else str(values[index]).strip().casefold().removesuffix(".0")
        if not name and numbers[index] not in rows.decoys:
            raise SkillError(
                f"{skill.path}, {examples.locate(index)}: {column!r} is blank; every row needs its --privacy-unit"
            )
        units[name or index].append(index)
    own = set(skill.own_rows.tolist())
    return [indices for indices in units.values() if indices[0] in own]
