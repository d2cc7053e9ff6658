"""Test splits of the benchmark skills (`tasks.tests`), which are evaluated and never trained on."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import lru_cache

from symphony_fl.learning.skills.base import Skill, SkillError, Task
from symphony_fl.learning.skills.datasets.rows import RowDraw
from symphony_fl.learning.skills.datasets.sources import Source, parse_source, with_source
from symphony_fl.learning.skills.questions import QuestionSkill
from symphony_fl.learning.skills.sql.spider import SpiderWorld
from symphony_fl.learning.skills.sql.text2sql import Text2SQL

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
        if not isinstance(skill, QuestionSkill | Text2SQL):
            raise SkillError(
                f"{source.skill!r} is not a benchmark; for your own data, set `test` in tasks.rows"
            )
        tests[source.skill] = _load_tasks(skill, source)
    TEST_TASKS.clear()
    TEST_TASKS.update(tests)


@lru_cache(maxsize=8)
def _load_tasks(skill: QuestionSkill | Text2SQL, source: Source) -> dict[str, Task]:
    """Return all tasks of a test split by prompt. Raises SkillError if an SQL split is not in the skill's folder."""
    match skill, with_source(skill, source):
        case _, QuestionSkill(form=form, draw=RowDraw(by_difficulty=levels)):
            tasks = [
                Task(skill.name, form.prompt(question), answer, level)
                for level, rows in levels.items()
                for question, answer in rows
            ]
        case Text2SQL(world=SpiderWorld(folder=folder)) as sql, Text2SQL(world=SpiderWorld() as world) if (
            world.folder == folder
        ):
            tasks = [sql.task(question, level) for question, level in world.list_questions()]
        case _:
            raise SkillError(f"{str(source)!r}: tasks.sources must name the same folder, for its databases")
    return {task.prompt: task for task in tasks}
