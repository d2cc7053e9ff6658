"""Request formats, which differ in whether the curriculum or the model chooses a proposal's skill and difficulty.

`CellProposer` is ours. Skill and difficulty are in the prompt, so a proposal competes only with proposals for
the same cell, and repeated proposals get a lower reward.

`FreeProposer` is the naive reading of the paper's self-play: the model also chooses the skill and difficulty,
and is rewarded for learnability alone. It soon collapses to a handful of tasks of one skill. It exists to
demonstrate that (`selfplay: free`), and that `ProposalStats` detects it.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from os.path import commonprefix
from typing import Protocol

import numpy as np
import torch

from symphony_fl.learning.memory.episodes import Cell
from symphony_fl.learning.memory.memory import Memory
from symphony_fl.learning.model.tokenizer import Tokenizer
from symphony_fl.learning.prompts.prompt import Prompt, proposal_prompt
from symphony_fl.learning.rl.grpo_loss import group_advantages
from symphony_fl.learning.skills import ProposalError, SkillError, Task
from symphony_fl.learning.skills.base import ProposingSkill
from symphony_fl.learning.tasks.curriculum import Curriculum

INVALID = -0.5
"""The reward of an invalid proposal."""


@dataclass(frozen=True)
class Request:
    """A prompt that asks for one task, and the cell it asks for; None where the proposer is to choose."""

    prompt: Prompt
    cell: Cell | None


class RequestFormat(Protocol):
    """The prompts with which the proposer of `SelfPlay` asks for tasks, and the groups that they form."""

    def requests(self, rng: np.random.Generator, count: int, found: Sequence[Task] = ()) -> list[Request]:
        """Return at least ``count`` prompts that each ask for one task, with equal ones adjacent.

        ``found`` holds the step's tasks so far.
        """
        ...

    def read(self, request: Request, text: str) -> Task | None:
        """Parse the task that the model wrote; None if it is invalid."""
        ...

    def advantages(self, written: Sequence[Task | None], success: Mapping[str, float]) -> torch.Tensor:
        """Return every proposal's advantage, float32 [n], given the solver's success rate by prompt."""
        ...


class CellProposer:
    """Proposals for cells drawn by the curriculum, in groups of ``group`` per cell; advantages within a cell.

    With ``relabel``, a task of another difficulty than was asked for is accepted at its actual difficulty
    instead of being invalid (hindsight relabelling, Andrychowicz et al., arXiv 1707.01495).
    """

    def __init__(
        self,
        skills: Mapping[str, ProposingSkill],
        curriculum: Curriculum,
        memory: Memory,
        group: int,
        examples: int,
        relabel: bool = False,
    ) -> None:
        self.skills = skills
        self.curriculum = curriculum
        self.memory = memory
        self.group = group
        self.examples = examples
        self.relabel = relabel
        self.times: Counter[str] = Counter()  # how often a task was written in this round, by prompt

    def requests(self, rng: np.random.Generator, count: int, found: Sequence[Task] = ()) -> list[Request]:
        """Return `count` requests, rounded up to whole groups of equal requests, one group per drawn cell.

        `found` holds the step's tasks so far, which count towards their skills' shares in the curriculum.
        """
        draws_by_skill = {name: n / self.group for name, n in Counter(task.skill for task in found).items()}
        indices = self.curriculum.draw(rng, -(-count // self.group), draws_by_skill)
        cell_requests = [
            Request(self._build_prompt(self.curriculum.cells[index], rng), self.curriculum.cells[index])
            for index in indices
        ]
        return [request for request in cell_requests for _ in range(self.group)]

    def read(self, request: Request, text: str) -> Task | None:
        """Parse a proposal at the requested level or, with ``relabel``, the nearest that fits; None if invalid."""
        assert request.cell is not None
        name, level = request.cell
        skill = self.skills[name]
        levels = sorted(skill.difficulties, key=lambda other: abs(other - level)) if self.relabel else [level]
        candidates = (_try_parse(skill, text, other) for other in levels)
        return next((task for task in candidates if task is not None), None)

    def advantages(self, written: Sequence[Task | None], success: Mapping[str, float]) -> torch.Tensor:
        """Return advantages within each group of proposals, float32 [n], and add them to the round's repeat counts."""
        self.times.update(task.prompt for task in written if task is not None)
        rewards = proposal_rewards(written, success, self.times)
        return group_advantages(rewards.view(-1, self.group)).flatten()

    def _build_prompt(self, cell: Cell, rng: np.random.Generator) -> Prompt:
        """Return the prompt that requests a task of a (skill, level), with up to ``examples`` tasks from memory."""
        name, level = cell
        shown: list[Task] = []
        if self.examples:
            past_tasks = [episode.task for episode in self.memory.replay(rng, 8 * self.examples)]
            shown = [task for task in past_tasks if task.skill == name][: self.examples]
        return proposal_prompt(self.skills[name], shown, level)


class FreeProposer:
    """Proposals for any cell: the prompt is the common prefix of all requests, and the model completes it.

    Advantages are relative to all proposals of the step; ``group`` only rounds their number up.

    Raises
    ------
    SkillError
        The skills' requests have no common prefix.
    """

    def __init__(self, skills: Mapping[str, ProposingSkill], group: int, tokenizer: Tokenizer) -> None:
        self.skills = skills
        self.group = group
        self.cells = {
            skill.propose_prompt([], level): (name, level)
            for name, skill in skills.items()
            for level in skill.difficulties
        }
        self.prompt = free_prompt(list(skills.values()), tokenizer)

    def requests(self, rng: np.random.Generator, count: int, found: Sequence[Task] = ()) -> list[Request]:
        """Return the common prompt `count` times, rounded up to a multiple of `group`. Ignores `rng` and `found`."""
        return [Request(self.prompt, None)] * (-(-count // self.group) * self.group)

    def read(self, request: Request, text: str) -> Task | None:
        """Parse a completion that chooses a skill and level and then proposes a task; None if either is invalid."""
        whole = request.prompt.text + text
        for prefix, (name, level) in self.cells.items():
            if whole.startswith(prefix):
                return _try_parse(self.skills[name], whole[len(prefix) :], level)
        return None

    def advantages(self, written: Sequence[Task | None], success: Mapping[str, float]) -> torch.Tensor:
        """Return each proposal's learnability reward minus the mean over all proposals, float32 [n].

        `written` holds None for an invalid proposal; `success` is the solver's success rate by prompt.
        """
        rewards = proposal_rewards(written, success)
        return group_advantages(rewards.view(1, -1)).flatten()


def free_prompt(skills: Sequence[ProposingSkill], tokenizer: Tokenizer) -> Prompt:
    """Return the common prefix of these skills' proposal prompts, in whole tokens, with their common stop strings.

    Raises
    ------
    SkillError
        There is no common prefix.
    """
    requests = [skill.propose_prompt([], level) for skill in skills for level in skill.difficulties]
    shared = commonprefix(tokenizer(requests)["input_ids"])
    if not shared:
        raise SkillError(
            "the proposer cannot choose among these skills, because their proposal prompts have no common prefix"
        )
    first, *others = (skill.proposal_stop for skill in skills)
    stop = tuple(one for one in first if all(one in other for other in others))
    return Prompt(tokenizer.batch_decode([shared])[0], stop)


def proposal_rewards(
    written: Sequence[Task | None], success: Mapping[str, float], times: Mapping[str, int] | None = None
) -> torch.Tensor:
    """Return the proposals' rewards, float32 [n]: the learnability 4 p (1 - p), or `INVALID` for None.

    p is the solver's success rate in ``success``, by prompt. With ``times``, a reward is divided by the square root of
    how often its prompt was proposed. Tasks that were not attempted (reserved prompts) get the others' mean reward.
    """
    rewards = {
        prompt: 4 * p * (1 - p) / (math.sqrt(times[prompt]) if times else 1.0)
        for prompt, p in success.items()
    }
    untried = sum(rewards.values()) / len(rewards) if rewards else 0.0
    return torch.tensor([INVALID if task is None else rewards.get(task.prompt, untried) for task in written])


def _try_parse(skill: ProposingSkill, text: str, level: int) -> Task | None:
    """Parse a proposal as a task of difficulty `level`; return None if it is invalid."""
    try:
        return skill.parse_proposal(text, level)
    except ProposalError:
        return None
