"""Tasks out of a dataset's rows instead of a generator.

A skill of fixed rows obeys the same split as all others: a task is held out if its prompt's hash says so
(``task_sampler.py``), whatever split of the dataset it came from. So of a few dozen rows only a few are held out.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import cached_property

import numpy as np

from symphony_fl.learning.skills.base import SkillError, Task
from symphony_fl.learning.skills.datasets.sources import Source
from symphony_fl.learning.skills.questions import QuestionSkill
from symphony_fl.sources.rows.benchmarks.loaders import SHIPPED, SHIPPED_SPLIT, Row, load_rows


@dataclass(frozen=True)
class RowDraw:
    """Draws (question, answer) from rows. ``read(row)`` gives (question, answer, difficulty).

    Rows are read at the first draw: importing a skill reads no file.
    """

    format: str
    read: Callable[[Row], tuple[str, str, int]]
    source: str
    split: str

    @cached_property
    def by_difficulty(self) -> dict[int, list[tuple[str, str]]]:
        """The (question, answer) pairs of each difficulty, in the rows' order, loaded on first access.

        Raises
        ------
        SkillError
            Propagated from ``load_rows``.
        """
        levels: dict[int, list[tuple[str, str]]] = {}
        for row in load_rows(self.format, self.source, self.split):
            question, answer, level = self.read(row)
            levels.setdefault(level, []).append((question, answer))
        return levels

    def __call__(self, rng: np.random.Generator, difficulty: int) -> tuple[str, str]:
        """Draw the (question, answer) of a uniformly random row of this difficulty. Raises SkillError if none."""
        rows = self.by_difficulty.get(difficulty)
        if not rows:
            raise SkillError(
                f"{self.format} rows of {self.source}, {self.split}: none of difficulty {difficulty}"
            )
        return rows[int(rng.integers(len(rows)))]


def shipped(format: str, read: Callable[[Row], tuple[str, str, int]]) -> RowDraw:
    """Return a sampler over the bundled rows."""
    return RowDraw(format, read, source=str(SHIPPED / format), split=SHIPPED_SPLIT)


@dataclass(frozen=True)
class RowSkill(QuestionSkill):
    """A `BenchmarkSkill` whose questions are rows of a folder or of a hub dataset ``owner/name``."""

    draw: RowDraw

    def load_split(self, source: Source) -> RowSkill:
        """Return a copy with a split's rows and their difficulties. Raises SkillError, also for a gap in those."""
        source.check_prepared()
        draw = replace(self.draw, source=source.place, split=source.split)
        levels = sorted(draw.by_difficulty)
        difficulties = range(levels[0], levels[-1] + 1)
        if missing := sorted(set(difficulties) - set(levels)):
            raise SkillError(
                f"{draw.format} rows of {source.place}, {source.split}: difficulties {levels} but none of {missing}"
            )
        return replace(self, draw=draw, difficulties=difficulties)

    def list_tasks(self, source: Source) -> list[Task]:
        return [
            Task(self.name, self.form.prompt(question), answer, level)
            for level, rows in self.load_split(source).draw.by_difficulty.items()
            for question, answer in rows
        ]
