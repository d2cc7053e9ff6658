"""Test splits of the benchmark skills (`tasks.tests`), which are evaluated and never trained on."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import lru_cache

from symphony_fl.learning.skills.base import Skill, SkillError, Task
from symphony_fl.learning.skills.datasets.sources import BenchmarkSkill, Source, parse_source

TEST_TASKS: dict[str, dict[str, Task]] = {}  # of the current recipe, by skill and prompt


def install_tests(entries: Sequence[str], names: Sequence[str], skills: Mapping[str, Skill]) -> None:
    """Load the splits of `tasks.tests` (`skill=source:split` each) into `TEST_TASKS`, replacing its content.

    Raises SkillError unless each is for a different benchmark skill among the recipe's `names`.
    """
    tests = {}
    for source in map(parse_source, entries):
        if source.skill not in names or source.skill not in skills or source.skill in tests:
            raise SkillError(f"{str(source)!r}: expected at most one entry for each of {', '.join(names)}")
        skill = skills[source.skill]
        if not isinstance(skill, BenchmarkSkill):
            raise SkillError(
                f"{source.skill!r} is not a benchmark; for your own data, set `test` in tasks.rows"
            )
        tests[source.skill] = _load_tasks(skill, source)
    TEST_TASKS.clear()
    TEST_TASKS.update(tests)


@lru_cache(maxsize=8)
def _load_tasks(skill: BenchmarkSkill, source: Source) -> dict[str, Task]:
    """Return all tasks of a test split by prompt. Raises SkillError if an SQL split is not in the skill's folder."""
    return {task.prompt: task for task in skill.list_tasks(source)}
