"""Questions in plain lines for small models, as messages for chat models, and skills made of them.

    Q: Tom has 5 apples and buys 4 more. How many apples has he?
    A: Tom has 5 + 4 = 9 apples.
    #### 9

    Q: ...
    A:

A *question* is everything of a task before its ``A:`` (a passage too); the *form* puts the same worked examples
before every question of a skill, so two prompts differ exactly when their questions do.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

import numpy as np

from symphony_fl.learning.skills.base import SkillError, Stop, Task, draw_difficulty
from symphony_fl.learning.skills.proposals import Proposals
from symphony_fl.learning.skills.text import BLANK

ONE_LINE = ("\n",)


@dataclass(frozen=True)
class Form:
    """How a question is put: ``examples`` are (question, answer) for few-shot, ``instruction`` is for chat models."""

    instruction: str
    examples: tuple[tuple[str, str], ...]

    def prompt(self, question: str) -> str:
        """Return the few-shot prompt: the examples, the question, and `A:`."""
        return f"{self._shown()}{question}\nA:"

    def question(self, prompt: str) -> str:
        """Extract the question from a prompt of this form.

        Raises
        ------
        SkillError
            The prompt is of another form.
        """
        shown = self._shown()
        if not (prompt.startswith(shown) and prompt.endswith("\nA:")):
            raise SkillError(f"unexpected prompt format: {prompt[:60]!r}")
        return prompt[len(shown) : -len("\nA:")]

    def chat(self, question: str) -> list[dict[str, str]]:
        """Return the question as chat messages, without the few-shot examples."""
        content = question.removeprefix("Q: ")
        return [{"role": "system", "content": self.instruction}, {"role": "user", "content": content}]

    def _shown(self) -> str:
        """Return the few-shot examples as the text that starts every prompt."""
        return "".join(f"{question}\nA: {answer}\n\n" for question, answer in self.examples)


@dataclass(frozen=True)
class QuestionSkill:
    """A skill whose tasks are questions of one form.

    ``draw(rng, difficulty)`` gives (question, answer); where several answers are accepted, an answer holds one
    a line. ``score(completion, answers)`` is in [0, 1]. ``stop`` is `ONE_LINE` unless answers have
    several. It satisfies ``Skill``, and proposes.
    """

    name: str
    form: Form
    draw: Callable[[np.random.Generator, int], tuple[str, str]]
    score: Callable[[str, Sequence[str]], float]
    proposals: Proposals
    difficulties: range
    max_new_tokens: int
    stop: tuple[Stop, ...] = ONE_LINE

    proposal_stop = (BLANK,)

    @property
    def computes_answer(self) -> bool:
        """Whether a proposal's answer is computed from its question alone, rather than taken from the proposal."""
        return self.proposals.computes_answer

    @property
    def proposal_tokens(self) -> int:
        return self.proposals.tokens

    def generate(self, rng: np.random.Generator, difficulty: int | None = None) -> Task:
        level = draw_difficulty(rng, self.difficulties, difficulty, self.name)
        question, answer = self.draw(rng, level)
        return Task(self.name, self.form.prompt(question), answer, level)

    def verify(self, task: Task, completion: str) -> float:
        """Score a completion in [0, 1] against the accepted answers, one per line of ``task.answer``."""
        return self.score(completion, task.answer.split("\n"))

    def chat(self, task: Task) -> list[dict[str, str]]:
        """Return the task as messages for a chat template.

        Raises
        ------
        SkillError
            A task of another skill.
        """
        return self.form.chat(self.form.question(task.prompt))

    def propose_prompt(self, examples: Sequence[Task], difficulty: int) -> str:
        """Return the prompt that requests a new task; ``parse_proposal`` reads its completion.

        Raises
        ------
        SkillError
            The difficulty is not one of the skill's, or an example is of another skill.
        """
        self._check(difficulty)
        pairs = [(self.form.question(task.prompt), task.answer.split("\n")[0]) for task in examples]
        return self.proposals.prompt(pairs, difficulty)

    def parse_proposal(self, text: str, difficulty: int) -> Task:
        """Parse a proposal into a task with origin "proposed", validated by the family's executor.

        Raises
        ------
        ProposalError
            The text is not a task of that difficulty.
        SkillError
            The difficulty is not one of the skill's.
        """
        self._check(difficulty)
        question, answer = self.proposals.parse(text, difficulty)
        return Task(self.name, self.form.prompt(question), answer, difficulty, origin="proposed")

    def _check(self, difficulty: int) -> None:
        """Raise SkillError if the difficulty is out of range."""
        if difficulty not in self.difficulties:
            raise SkillError(
                f"skill {self.name!r}: difficulty {difficulty} is outside "
                f"{self.difficulties[0]}..{self.difficulties[-1]}"
            )
