"""Naming a dataset for a skill of rows: ``skill=folder-or-hub-name:split``.

    gsm8k=openai/gsm8k:train              GSM8K's training split from the Hugging Face hub
    hotpotqa=/data/hotpot:validation      a folder with validation.jsonl, .json or .parquet
    spider_sample=~/spider:dev            a Spider folder, whose dev.json is asked
    gsm8k=/data/gsm8k:train@0123456789abcdef   a folder that `symphony data` made, and the split's digest

A folder is absolute or begins with ``~``: agents and server run in different folders.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Protocol, runtime_checkable

from symphony_fl.learning.skills.base import Skill, SkillError, Task
from symphony_fl.learning.skills.datasets.prepared import check_split

_BENCHMARKS = ("gsm8k", "nq", "hotpotqa", "text2sql", "spider_sample")
_ENTRY = re.compile(
    r"(?P<skill>\w+)=(?P<place>[^\n\r\0]+):(?P<split>[A-Za-z0-9_][\w.-]*)(?:@(?P<digest>[0-9a-f]{16}))?",
    re.ASCII,
)
_HUB_NAME = re.compile(r"[\w.-]+/[\w.-]+", re.ASCII)
_EVALUATION_SPLIT = re.compile(
    r"(?<![a-z])(test(ing)?|dev|val(id(ation)?)?|eval(uation)?)(?![a-z])", re.IGNORECASE
)


@dataclass(frozen=True)
class Source:
    """Where a skill's rows come from."""

    skill: str
    place: str
    split: str
    digest: str = ""

    def __str__(self) -> str:
        return f"{self.skill}={self.place}:{self.split}{'@' if self.digest else ''}{self.digest}"

    def check_prepared(self) -> bool:
        """Return whether `symphony data` wrote the split. Raises SkillError if its digest is not the entry's."""
        return check_split(Path(self.place).expanduser(), self.split, self.digest)


@runtime_checkable
class BenchmarkSkill(Protocol):
    """A skill whose tasks are the rows of a dataset."""

    def load_split(self, source: Source) -> Skill:
        """Return a copy of the skill that draws from a split. Raises SkillError."""
        ...

    def list_tasks(self, source: Source) -> list[Task]:
        """Return all tasks of a split. Raises SkillError."""
        ...


def parse_source(entry: str) -> Source:
    """Parse `skill=folder-or-hub-name:split[@digest]` without reading its data.

    Raises
    ------
    SkillError
        It has another form, or names a folder relative to the current one.
    """
    match = _ENTRY.fullmatch(entry)
    if match is None:
        raise SkillError(f"{entry!r}: must look like skill=folder-or-hub-name:split")
    location = match["place"]
    if not location.startswith(("/", "~")) and (not _HUB_NAME.fullmatch(location) or Path(location).exists()):
        raise SkillError(f"{entry!r}: {location!r} must be a hub name owner/name, or a folder from / or ~ on")
    return Source(match["skill"], location, match["split"], match["digest"] or "")


def with_source(skill: Skill, source: Source) -> Skill:
    """Return a copy of the skill with rows loaded from the source.

    Raises
    ------
    SkillError
        Its tasks are generated, or the rows are not there, not of its format, or not those of the entry's digest.
    """
    if not isinstance(skill, BenchmarkSkill):
        raise SkillError(f"skill {skill.name!r} is generated: it takes no rows")
    return skill.load_split(source)


def list_sample_skills(skills: Iterable[str], entries: Iterable[str]) -> list[str]:
    """Return the benchmark skills that `tasks.sources` names no dataset for, so that they use sample tasks."""
    published = {entry.partition("=")[0] for entry in entries}
    return [skill for skill in skills if skill in _BENCHMARKS and skill not in published]


def is_evaluation_split(split: str) -> bool:
    """Recognize the usual names of test and validation splits."""
    return _EVALUATION_SPLIT.search(split) is not None


def describe_test_splits(entries: Iterable[str]) -> list[str]:
    """Return a warning for each entry of `tasks.sources` that trains on a test or validation split."""
    warnings = []
    for source in map(parse_source, entries):
        if is_evaluation_split(source.split):
            warnings.append(
                f"warning: tasks.sources: {source.skill} trains on about 90% of the {source.split!r} split of "
                f"{source.place}, so scores on that split are not test results. Name the training split "
                f"({source.skill}={source.place}:train). To evaluate on a whole file that is never trained on, "
                "name it in tasks.tests, or use `symphony train DATA --test FILE`."
            )
    return warnings
