"""Tasks and the protocols of skills. Imports no torch, so the server and the recipes can use it."""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Literal, Protocol, runtime_checkable

import numpy as np

from symphony_fl.learning.executors.allowance import Allowance

if TYPE_CHECKING:
    from symphony_fl.data.examples import Example

RESERVED_ONE_IN = 10


def is_reserved(prompt: str) -> bool:
    """Return whether a prompt is in the tenth that is held out from skills without test data."""
    return int.from_bytes(hashlib.sha256(prompt.encode()).digest()[:8], "big") % RESERVED_ONE_IN == 0


class SkillError(ValueError):
    """An invalid request to a skill, such as an unknown name or a difficulty out of range."""


ProposalReason = Literal[
    "unparsable", "too_long", "out_of_bounds", "refused", "executor", "non_deterministic", "trivial"
]


class ProposalError(SkillError):
    """A proposed task is invalid. ``reason`` is a short label for counting:

    unparsable         it does not have the requested format
    too_long           it, or its answer, exceeds the skill's length limit
    out_of_bounds      well formed, but not of this difficulty
    refused            it uses a construct that the executor forbids
    executor           the executor ran it and found no answer: an exception, a time or memory limit
    non_deterministic  two runs gave two answers
    trivial            its answer does not depend on the question
    """

    def __init__(self, reason: ProposalReason, detail: str) -> None:
        super().__init__(f"proposal rejected, {reason}: {detail}")
        self.reason = reason


@dataclass(frozen=True)
class Task:
    """One question with a checkable answer.

    ``prompt`` is the exact text the model is fed (few-shot examples included), so two tasks are the same task
    if and only if their prompts are equal. ``origin`` is one of generated, proposed, received, requested, control.
    ``example`` is the dataset row behind the task, with its messages, accepted answers and columns.
    """

    skill: str
    prompt: str
    answer: str
    difficulty: int = 1
    origin: str = "generated"
    example: Example | None = field(default=None, compare=False, repr=False)


CONTROL = "control"
"""The origin of validation tasks that are not about the owner's data. They can reject training, but rank no rounds."""

MIN_SUPPORT = 0.75  # of a vote's winner, below which an answer comes with `NOT_SURE`
NOT_SURE = "not sure: the candidates disagree or miss a part of the question, so check this answer"


class Vote(Protocol):
    """A choice among several completions of a prompt."""

    @property
    def candidates(self) -> int:
        """The width of the search for completions."""

    def allows(self, completion: str, has_ended: bool) -> bool:
        """Return whether a completion is a candidate, or can still become one."""

    def choose(self, completions: Sequence[str], logprobs: Sequence[float]) -> tuple[int, str, float]:
        """Return the winner's index, its answer, and its support in [0, 1]."""


Scorer = Callable[[Sequence[str]], Sequence[float]]
"""Returns the model's log-probability of each text as the answer to a prompt."""


@runtime_checkable
class JudgedVote(Vote, Protocol):
    """A vote that proposes further candidates, which the model scores."""

    def judge(
        self, completions: Sequence[str], logprobs: Sequence[float], score: Scorer
    ) -> tuple[int, str, float]:
        """Return the same as `choose`, among the completions and the proposals."""


@dataclass(frozen=True)
class After:
    r"""A stop string that applies only after ``mark`` and some further text.

    ``After("####", "\n")`` stops at the end of the answer's line, and at no earlier line.
    """

    mark: str
    end: str


Stop = str | After
"""A non-empty string that ends a completion and is removed from it."""


class Skill(Protocol):
    r"""A type of task, with a generator and a verifier.

    Attributes
    ----------
    difficulties : the levels that `generate` accepts, in ascending order.
    max_new_tokens : the token limit, which must cover every correct answer and the end token.
    stop : strings that end a completion and are removed from it: ``("\n",)`` for one-line answers, or the start of
        the next question. The end token always applies.
    """

    @property
    def name(self) -> str: ...

    @property
    def difficulties(self) -> range: ...

    @property
    def max_new_tokens(self) -> int: ...

    @property
    def stop(self) -> tuple[Stop, ...]: ...

    def generate(self, rng: np.random.Generator, difficulty: int | None = None) -> Task:
        """Draw one task, using only ``rng`` for randomness. Without a difficulty, choose one uniformly."""
        ...

    def verify(self, task: Task, completion: str) -> float:
        """Score a completion, given without its prompt, in [0, 1]."""
        ...


@runtime_checkable
class ChatSkill(Skill, Protocol):
    """A skill that can be asked as a chat."""

    def chat(self, task: Task) -> list[dict[str, str]]:
        """Return the task as messages (``role``, ``content``) for a chat template."""
        ...


@runtime_checkable
class ProposingSkill(ChatSkill, Protocol):
    """A skill whose tasks a model can write as well (self-play, section 5.1).

    Attributes
    ----------
    proposal_stop : strings that end a proposal, as `stop` ends an answer.
    proposal_tokens : the length within which a proposal fits.
    """

    @property
    def proposal_stop(self) -> tuple[Stop, ...]: ...

    @property
    def proposal_tokens(self) -> int: ...

    def propose_prompt(self, examples: Sequence[Task], difficulty: int) -> str:
        """Return the prompt that requests a new task of this difficulty, after the given examples.

        Raises
        ------
        SkillError
            An example of another skill, or a difficulty out of range.
        """
        ...

    def parse_proposal(self, text: str, difficulty: int) -> Task:
        """Parse a completion of ``propose_prompt`` into a task, whose answer the skill computes or checks.

        ``origin`` is "proposed". The text is untrusted.

        Raises
        ------
        ProposalError
            It is not a valid task of this difficulty; ``reason`` says why.
        """
        ...


@runtime_checkable
class TeachableSkill(ProposingSkill, Protocol):
    """A skill whose proposal format can be taught by demonstration, for models that do not discover it."""

    def proposal_of(self, task: Task) -> str:
        """Return the completion that proposes this task: the inverse of `parse_proposal`."""
        ...


@runtime_checkable
class ComputingSkill(ProposingSkill, Protocol):
    """A skill that declares whether it accepts tasks from untrusted sources; see `computes_answer`."""

    @property
    def computes_answer(self) -> bool:
        """Whether `parse_proposal` computes the answer from the question alone, so that no text can bring a wrong one.

        False where a proposal includes its answer, or the query or expression that gives it, and only its plausibility
        is checked.
        """
        ...


@runtime_checkable
class ExecutingSkill(ProposingSkill, Protocol):
    """A skill whose proposals are programs that must be run, which takes time."""

    def parse_within(self, text: str, difficulty: int, allowance: Allowance) -> Task:
        """Parse as `parse_proposal` does, within the remaining time allowance, and charge the time to it."""
        ...


def draw_difficulty(rng: np.random.Generator, levels: range, difficulty: int | None, skill: str) -> int:
    """Validate and return the given difficulty, or draw one uniformly from ``levels``.

    Raises
    ------
    SkillError
        The given difficulty is not one of ``levels``.
    """
    if difficulty is None:
        return int(levels[rng.integers(len(levels))])
    check_difficulty(levels, difficulty, skill)
    return difficulty


def check_difficulty(levels: range, difficulty: int, skill: str) -> None:
    """Raise SkillError unless the difficulty is one of ``levels``."""
    if difficulty not in levels:
        raise SkillError(f"skill {skill!r}: difficulty {difficulty} is outside {levels[0]}..{levels[-1]}")


def needs_label_check(skill: Skill) -> bool:
    """Return whether the skill's proposals bring an answer that no program verifies against their question."""
    return not getattr(skill, "computes_answer", True)
