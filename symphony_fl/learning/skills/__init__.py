"""Skills: task generators and answer verifiers. This package does not import torch.

base.py           Task, the Skill protocol
arithmetic.py     few-shot arithmetic for pretrained models; few_shot.py: the form; arithmetic_shots.py: for proposers
programs/         outputs, inputs and programs of small functions
datasets/         the base of every skill of a source in `symphony_fl.sources`, which also holds the benchmarks
questions.py      questions in plain lines; proposals.py: tasks that a model writes
requested.py      a user's question as a task
expressions.py    arithmetic evaluated exactly; metrics.py: how answers are compared; numbers.py: the number in one
text.py           extraction of answers from completions, and of questions from prompts
answers.py        answer extraction and metrics of rows; structured.py: JSON and tool calls
normalization.py  text as `match` and `f1` compare it; corruptions.py: wrong answers that test a metric
reward_functions.py   users' reward functions; reward_source.py: saving a callable as a file
reward_calls.py   TRL's and verl's calling conventions; reward_imports.py: files, packages and modules
reward_models.py  sequence classifiers as reward functions

A new family is a file with a tuple of skills, listed in ``_FAMILIES``.
"""

from __future__ import annotations

import difflib
from collections import UserDict
from collections.abc import Mapping, Sequence
from functools import cached_property

from symphony_fl import registry
from symphony_fl.learning.skills.arithmetic import ARITHMETIC
from symphony_fl.learning.skills.base import ProposalError, ProposingSkill, Skill, SkillError, Task
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer
from symphony_fl.learning.skills.datasets.sources import Source, parse_source, with_source
from symphony_fl.learning.skills.programs.code import CODE

_FAMILIES: tuple[tuple[Skill, ...], ...] = (ARITHMETIC, CODE)


class _SkillTable(UserDict[str, Skill]):
    """Skills by name. Filled on first use, because the bundled plug-in imports this package."""

    def __init__(self, skills: Mapping[str, Skill] | None = None) -> None:
        if skills is not None:
            super().__init__(skills)

    @cached_property
    def data(self) -> dict[str, Skill]:  # type: ignore[override]
        """The built-in and bundled plug-in skills by name, collected on first access."""
        bundled = {name: registry.items("skills")[name][0] for name in registry.list_bundled("skills")}
        return bundled | {skill.name: skill for family in _FAMILIES for skill in family}


SKILLS = _SkillTable()

_MEMBERS = ("name", "difficulties", "max_new_tokens", "stop", "generate", "verify")  # of `Skill`
_INSTALLED: dict[str, Source] = {}  # skills of this process whose rows are not the shipped ones


def get_skill(name: str) -> Skill:
    """Return the skill with this name.

    Raises
    ------
    SkillError
        There is none; the message names the nearest one.
    """
    if name in SKILLS:
        return SKILLS[name]
    near = difflib.get_close_matches(name, SKILLS, n=1)
    hint = f", did you mean {near[0]!r}?" if near else ""
    raise SkillError(f"unknown skill {name!r}{hint} (known: {', '.join(SKILLS)})")


def install_registered() -> None:
    """Make the skills of plug-ins available to ``get_skill``.

    Raises
    ------
    SkillError
        A plug-in's skill lacks a member of `Skill`, or its name is taken.
    """
    for name, (skill, provider) in registry.items("skills").items():
        if provider == registry.OWN:
            continue
        missing = [member for member in _MEMBERS if not hasattr(skill, member)]
        if missing:
            raise SkillError(f"skill {name!r} of {provider}: must have {', '.join(missing)}")
        if SKILLS.setdefault(name, skill) is not skill:
            raise SkillError(f"skill {name!r} of {provider}: the name is taken")


def install_prompts(skills: Sequence[PromptAnswer]) -> None:
    """Register row-based skills in this process, replacing earlier ones of the same names.

    Raises
    ------
    SkillError
        A name is taken by a built-in or plug-in skill.
    """
    for skill in skills:
        if not isinstance(SKILLS.get(skill.name, skill), PromptAnswer):
            raise SkillError(f"skill {skill.name!r}: the name is taken; choose another")
        SKILLS[skill.name] = skill


def install_rows(entries: Sequence[str], skills: Sequence[str]) -> None:
    """Load the datasets of `tasks.sources` into their skills, replacing the bundled rows in this process.

    Called for every recipe before its tasks are drawn, even if it names no dataset; the same call again does
    nothing. Skills are looked up by name wherever tasks are drawn or judged, so a name means one set of rows for as
    long as the process lives.

    Parameters
    ----------
    entries : ``skill=folder-or-hub-name:split`` each (``sources.py``).
    skills : the recipe's; those without an entry have the shipped rows, or are generated.

    Raises
    ------
    SkillError
        An entry of another form, for none of the skills or for one named before; rows that cannot be read; or
        this process has other rows for a skill already.
    """
    wanted: dict[str, Source] = {}
    for entry in entries:
        source = parse_source(entry)
        if source.skill not in skills:
            raise SkillError(f"{entry!r}: {source.skill!r} is not one of the skills {', '.join(skills)}")
        if source.skill in wanted:
            raise SkillError(
                f"{entry!r}: {source.skill!r} already has the source {str(wanted[source.skill])!r}"
            )
        wanted[source.skill] = source
    for name in skills:
        if name in _INSTALLED and _INSTALLED[name] != wanted.get(name):
            asked = repr(str(wanted[name])) if name in wanted else "the bundled rows"
            raise SkillError(
                f"{asked}: this process has already loaded {str(_INSTALLED[name])!r}; "
                "use a separate process for each source"
            )
    for name in wanted.keys() - _INSTALLED.keys():
        try:
            SKILLS[name] = with_source(get_skill(name), wanted[name])
        except SkillError as error:
            raise SkillError(f"{str(wanted[name])!r}: {error}") from error
        _INSTALLED[name] = wanted[name]


__all__ = [
    "SKILLS",
    "ProposalError",
    "ProposingSkill",
    "Skill",
    "SkillError",
    "Task",
    "get_skill",
    "install_prompts",
    "install_registered",
    "install_rows",
]
