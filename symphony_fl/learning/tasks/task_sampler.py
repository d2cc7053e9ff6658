"""The split between training and held-out tasks, which is independent of any seed.

A fixed tenth of all prompts is reserved: the prompts whose SHA-256 is 0 modulo 10. Held-out tasks are drawn
from that tenth only; everything that trains (the warm start of the bundled toy model, every agent's learner)
draws from the rest only. So training and evaluation are disjoint as texts for every pair of seeds, and anyone
can check it by hashing. A skill with test data of its own holds out exactly that data instead.
"""

from __future__ import annotations

from collections.abc import Hashable, Sequence
from functools import lru_cache
from itertools import groupby
from typing import Any, Protocol

import numpy as np

from symphony_fl.learning.skills import SkillError, Task, get_skill
from symphony_fl.learning.skills.base import Skill, is_reserved
from symphony_fl.learning.skills.datasets.benchmark_tests import TEST_TASKS
from symphony_fl.learning.skills.datasets.prompt_answer import PromptAnswer

_DRAWS_PER_TASK = 1000  # draws before a request is called impossible; a training draw fails 1 in 10
_HELD_OUT_TAG = 0x48454C44  # separates the two streams when both have the same seed
_TRAIN_TAG = 0x54524149


def is_held_out(skill: Skill, prompt: str) -> bool:
    """Return whether a prompt must never be trained on: it is in the skill's test data, or else reserved."""
    if isinstance(skill, PromptAnswer):
        return skill.is_held_out(prompt)
    return is_reserved(prompt) or prompt in TEST_TASKS.get(skill.name, ())


def held_out(skills: Sequence[str], per_skill: int, seed: int) -> list[Task]:
    """Return ``per_skill`` distinct reserved tasks of each skill, grouped by skill in the given order.

    A skill's tasks depend on (skill, per_skill, seed) only, so recipes that share these are compared on the same
    tasks whatever else they hold. Difficulties are drawn uniformly; one whose reserved prompts are used up
    (strings of one letter) is made up for by the others.

    Raises
    ------
    SkillError
        An unknown skill, or one that has fewer than ``per_skill`` reserved prompts.
    """
    tasks: list[Task] = []
    for name in skills:
        tasks += _get_held_out(get_skill(name), per_skill, seed)
    return tasks


def write_held_out(policy: Any, tasks: Sequence[Task]) -> list[Task]:
    """Return the result of `held_out` with the wording that any skill leaves to the model."""
    written: list[Task] = []
    for name, group in groupby(tasks, key=lambda task: task.skill):
        skill = get_skill(name)
        own = list(group)
        written += skill.write_tasks(policy, own) if isinstance(skill, PromptAnswer) else own
    return written


def held_out_level(skill: str, difficulty: int, count: int, seed: int) -> list[Task]:
    """Return ``count`` distinct reserved tasks of one skill and difficulty.

    Raises
    ------
    SkillError
        An unknown skill, a difficulty it does not have, or fewer than ``count`` reserved prompts of it.
    """
    return _get_held_out(get_skill(skill), count, seed, difficulty)


def _get_held_out(skill: Skill, count: int, seed: int, difficulty: int | None = None) -> list[Task]:
    """Return a skill's held-out tasks as a new list, from a per-process cache if the skill is `cacheable`."""
    if getattr(skill, "cacheable", False) and isinstance(skill, Hashable):
        return list(_draw_once(skill, count, seed, difficulty))
    return list(_draw(skill, count, seed, difficulty))


@lru_cache(maxsize=256)
def _draw_once(skill: Skill, count: int, seed: int, difficulty: int | None) -> Sequence[Task]:
    """Cache the draw per process, because the recipe check and every evaluation request the same tasks.

    The tasks of a `cacheable` skill depend only on the seed; the rows behind other skills may change.
    """
    return _draw(skill, count, seed, difficulty)


def _draw(skill: Skill, count: int, seed: int, difficulty: int | None) -> Sequence[Task]:
    """Draw ``count`` held-out tasks: from the skill's rows or test split, or else generated with reserved prompts.

    A user's test data is returned whole, and their rows may give fewer. Other skills raise SkillError if too few exist.
    """
    level = [] if difficulty is None else [difficulty]
    rng = np.random.default_rng([seed, _HELD_OUT_TAG, *level, *skill.name.encode()])
    if isinstance(skill, PromptAnswer) and difficulty is None:
        return skill.draw_held_out(rng, count)
    if skill.name in TEST_TASKS:
        tests = [task for task in TEST_TASKS[skill.name].values() if difficulty in (None, task.difficulty)]
        if len(tests) < count:
            raise SkillError(f"{skill.name} has {len(tests)} test rows, not {count}; lower tasks.held_out")
        return [tests[index] for index in rng.permutation(len(tests))[:count]]
    by_prompt: dict[str, Task] = {}
    for _ in range(_DRAWS_PER_TASK * count):
        if len(by_prompt) == count:
            break
        task = skill.generate(rng, difficulty)
        if is_reserved(task.prompt):
            by_prompt.setdefault(task.prompt, task)
    if len(by_prompt) < count:
        raise SkillError(
            f"skill {skill.name!r} has only about {len(by_prompt)} held-out prompts and {count} were asked for: "
            f"ask for fewer tasks per skill"
        )
    return tuple(by_prompt.values())


class Sampler(Protocol):
    """A source of training tasks."""

    def sample(self, n: int, round: int, step: int) -> list[Task]:
        """Sample ``n`` tasks, deterministically in (sampler, round, step) and without reserved prompts."""
        ...


class TaskSampler:
    """Training tasks, the same for the same (seed, round, step), never a reserved prompt nor one in ``exclude``.

    Raises
    ------
    SkillError
        No skill was given, or an unknown or repeated one.
    """

    def __init__(self, skills: Sequence[str], seed: int, exclude: frozenset[str] = frozenset()) -> None:
        if not skills:
            raise SkillError("a task sampler needs at least one skill")
        if len(set(skills)) != len(skills):
            raise SkillError(f"a skill is named twice: {', '.join(skills)}")
        self.skills = tuple(get_skill(name) for name in skills)
        self.seed = seed
        self.exclude = exclude

    def sample(self, n: int, round: int, step: int) -> list[Task]:
        """Sample ``n`` tasks in random order: n // len(skills) per skill, and the remainder from random skills.

        Raises
        ------
        SkillError
            A skill's prompts are (nearly) all excluded.
        """
        rng = np.random.default_rng([self.seed, _TRAIN_TAG, round, step])
        rest = rng.permutation(len(self.skills))[: n % len(self.skills)]
        chosen = [*range(len(self.skills))] * (n // len(self.skills)) + rest.tolist()
        return [draw_training_task(self.skills[i], rng, self.exclude) for i in rng.permutation(chosen)]


class InTurns:
    """A `Sampler` that hands over to the next of several after ``rounds`` rounds, and from the last to the first."""

    def __init__(self, samplers: Sequence[Sampler], rounds: int) -> None:
        self.samplers = samplers
        self.rounds = rounds

    def sample(self, n: int, round: int, step: int) -> list[Task]:
        """Sample ``n`` tasks from the sampler whose turn it is. Rounds count from 1."""
        turn = (round - 1) // self.rounds % len(self.samplers)
        return self.samplers[turn].sample(n, round, step)


def draw_training_task(
    skill: Skill,
    rng: np.random.Generator,
    exclude: frozenset[str] = frozenset(),
    difficulty: int | None = None,
) -> Task:
    """Draw one task of a skill, optionally of a given difficulty, that is neither reserved nor in ``exclude``.

    Raises
    ------
    SkillError
        (nearly) all prompts are excluded, or the skill does not have that difficulty.
    """
    for _ in range(_DRAWS_PER_TASK):
        task = skill.generate(rng, difficulty)
        if not is_held_out(skill, task.prompt) and task.prompt not in exclude:
            return task
    level = "" if difficulty is None else f" of difficulty {difficulty}"
    raise SkillError(
        f"skill {skill.name!r}: {_DRAWS_PER_TASK} draws gave no prompt{level} to train on; too many are excluded"
    )
