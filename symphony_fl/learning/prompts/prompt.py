"""A text to be continued, with what ends its continuation.

Pretrained models are asked in plain few-shot lines and go on with the next question once they have answered. A skill
names the text by which that is seen (`Skill.stop`, `ProposingSkill.proposal_stop`): one line for a name, the next
question for worked steps. The end of sequence and the token limit hold besides.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.skills.base import ProposingSkill, Stop


@dataclass(frozen=True)
class Prompt:
    """What a model is fed. Its completion ends before the first of the strings ``stop`` that it writes.

    ``whole``: the text has all special tokens already, as a chat template writes them, and the tokenizer adds none.
    ``thinks``: the reply should start with a reasoning block. ``prefill``: the start of the reply, which ends ``text``.
    """

    text: str
    stop: tuple[Stop, ...] = ()
    whole: bool = False
    thinks: bool = False
    prefill: str = ""


def as_prompt(prompt: Prompt | str) -> Prompt:
    """A text alone has no stop strings."""
    return prompt if isinstance(prompt, Prompt) else Prompt(prompt)


def task_prompt(task: Task) -> Prompt:
    """The task as its skill asks it."""
    return Prompt(task.prompt, get_skill(task.skill).stop)


def proposal_prompt(skill: ProposingSkill, examples: Sequence[Task], difficulty: int) -> Prompt:
    """A request for a new task of this difficulty.

    Raises
    ------
    SkillError
        What `ProposingSkill.propose_prompt` raises.
    """
    return Prompt(skill.propose_prompt(examples, difficulty), skill.proposal_stop)
