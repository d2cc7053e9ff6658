"""A prompt and the stop strings of its completion.

After answering a few-shot prompt, a pretrained model continues with the next question. Each skill therefore defines
stop strings (`Skill.stop`, `ProposingSkill.proposal_stop`): the line end for a name, the next question for worked
steps. The end-of-sequence token and the token limit also apply.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from symphony_fl.learning.skills import Task, get_skill
from symphony_fl.learning.skills.base import ProposingSkill, Stop, Vote


@dataclass(frozen=True)
class Prompt:
    """A model input. Its completion ends before the first occurrence of a string in ``stop``.

    ``whole``: the text has all special tokens already, as a chat template writes them, and the tokenizer adds none.
    ``thinks``: the reply should start with a reasoning block. ``prefill``: the start of the reply, which ends ``text``.
    """

    text: str
    stop: tuple[Stop, ...] = ()
    whole: bool = False
    thinks: bool = False
    prefill: str = ""
    vote: Vote | None = field(default=None, compare=False)  # applies to answers, not to training samples
    scenario: Any = field(default=None, compare=False)  # a `Scenario`; its completion is a whole episode
    tools: Sequence[dict[str, Any]] = field(default=(), compare=False)  # of a row, offered in `tool_format`
    tool_format: Any = field(default=None, compare=False)  # a `ToolFormat`
    preamble: str = field(default="", compare=False)  # the start of `text` that precedes a user's input

    def mark_input(self, text: str) -> Prompt:
        """Return the prompt with the `preamble` before this input. An episode keeps its own start."""
        start = self.text.rfind(text.strip())
        return self if start < 0 or self.scenario else replace(self, preamble=self.text[:start])


def as_prompt(prompt: Prompt | str) -> Prompt:
    """Wrap plain text in a `Prompt` without stop strings."""
    return prompt if isinstance(prompt, Prompt) else Prompt(prompt)


def task_prompt(task: Task) -> Prompt:
    """Return a task's few-shot prompt with its skill's stop strings."""
    return Prompt(task.prompt, get_skill(task.skill).stop)


def proposal_prompt(skill: ProposingSkill, examples: Sequence[Task], difficulty: int) -> Prompt:
    """Return the prompt that requests a new task of this difficulty.

    Raises
    ------
    SkillError
        Propagated from `ProposingSkill.propose_prompt`.
    """
    return Prompt(skill.propose_prompt(examples, difficulty), skill.proposal_stop)
