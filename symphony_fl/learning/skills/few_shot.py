"""Skills asked, and proposed, as plain few-shot lines: a form that base models of any size understand.

    asked              proposed
    3 + 4 = 7          Sum: 21 + 6
    21 + 6 = 27        Sum: 14 + 3
    34 + 15 = 49       Sum: 28 + 5
    12 + 25 =          Sum:

A *question* is the part of a line that differs from task to task, ``12 + 25``; a skill's frame stands around it. The
examples of answering are the same for every task of a skill, so two prompts differ exactly when their questions do.
The examples of proposing are of one difficulty and have no answers: a model continues with one more question, whose
answer is computed here, by the same function that answers generated ones. The prompt ends behind the words that all
questions begin with, since at the beginning of a line small chat models soon speak of something else.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from symphony_fl.learning.skills.arithmetic_shots import Shots
from symphony_fl.learning.skills.base import (
    ProposalError,
    SkillError,
    Task,
    check_difficulty,
    draw_difficulty,
)
from symphony_fl.learning.skills.metrics import first_line

LONGEST = 80  # characters of a proposed question
NUMBER = re.compile(r"(-?\d+)[^\d\n]*")


@dataclass(frozen=True)
class FewShotSkill:
    """A ``Skill`` with few-shot prompts. It supports self-play and gives example proposals to train on.

    Attributes
    ----------
    draw : (rng, difficulty) to a question.
    solve : (question, difficulty) to its answer; raises ProposalError if the question violates the format or bounds
        of ``draw``.
    examples : solved questions that precede every question.
    frame : the text before and after a question in its prompt.
    shots : the proposer's examples, by difficulty.
    instruction : the instruction for chat models.
    answer_form : must match a whole line; its group is the answer.
    """

    name: str
    draw: Callable[[np.random.Generator, int], str]
    solve: Callable[[str, int], str]
    examples: str
    frame: tuple[str, str]
    shots: Mapping[int, Shots]
    instruction: str
    difficulties: range
    answer_form: re.Pattern[str] = NUMBER
    max_new_tokens: int = 6

    stop = proposal_stop = ("\n",)
    proposal_tokens = 16

    @property
    def computes_answer(self) -> bool:
        """Always true: `solve` computes a proposal's answer from its question."""
        return True

    def generate(self, rng: np.random.Generator, difficulty: int | None = None) -> Task:
        level = draw_difficulty(rng, self.difficulties, difficulty, self.name)
        return self._task(self.draw(rng, level), level, "generated")

    def verify(self, task: Task, completion: str) -> float:
        """Return 1 if the answer that `answer_form` finds in the completion's first line is right, else 0.

        Letter case is ignored.
        """
        match = self.answer_form.fullmatch(first_line(completion))
        return float(match is not None and match.group(1).lower() == task.answer)

    def propose_prompt(self, examples: Sequence[Task], difficulty: int) -> str:
        """Return a prompt that lists questions of this difficulty, one per line, for the model to add another.

        Those ``examples`` that have this difficulty are inserted before the last built-in question.

        Raises
        ------
        SkillError
            An example of another skill, or a difficulty out of range.
        """
        check_difficulty(self.difficulties, difficulty, self.name)
        example_questions = [(self._question(task), task.difficulty) for task in examples]
        lead = self.shots[difficulty].lead
        *shots, last = self.shots[difficulty].questions
        shown = [*shots, *(question for question, level in example_questions if level == difficulty), last]
        return "".join(f"{lead} {question}\n" for question in shown) + lead

    def proposal_of(self, task: Task) -> str:
        """Return the question with a leading space, which belongs to the model's next token.

        Raises
        ------
        SkillError
            A task of another skill.
        """
        return f" {self._question(task)}"

    def parse_proposal(self, text: str, difficulty: int) -> Task:
        """Parse the first line as a question and return its task.

        Raises
        ------
        ProposalError
            It is not a question of this skill and difficulty.
        SkillError
            A difficulty out of range.
        """
        check_difficulty(self.difficulties, difficulty, self.name)
        line = " ".join(first_line(text).split())
        if len(line) > LONGEST:
            raise ProposalError("too_long", f"{len(line)} characters exceed the limit of {LONGEST}")
        self.solve(line, difficulty)
        return self._task(line, difficulty, "proposed")

    def chat(self, task: Task) -> list[dict[str, str]]:
        """Return the question as a message, without the few-shot examples.

        Raises
        ------
        SkillError
            A task of another skill.
        """
        before, behind = self.frame
        question = f"{before}{self._question(task)}{behind}".removeprefix("Q: ").removesuffix("\nA:")
        return [{"role": "user", "content": f"{self.instruction}\n\n{question}"}]

    def _question(self, task: Task) -> str:
        """Return a task's question without the few-shot examples and frame. Raises SkillError for another skill's."""
        before = self.examples + self.frame[0]
        behind = self.frame[1]
        if task.skill != self.name or not (task.prompt.startswith(before) and task.prompt.endswith(behind)):
            raise SkillError(f"skill {self.name!r}: {task.prompt[-60:]!r} is a task of another skill")
        return task.prompt[len(before) : len(task.prompt) - len(behind)]

    def _task(self, question: str, difficulty: int, origin: str) -> Task:
        """Build a question's task, with its few-shot prompt and computed answer. Raises ProposalError if invalid."""
        prompt = self.examples + self.frame[0] + question + self.frame[1]
        return Task(self.name, prompt, self.solve(question, difficulty), difficulty, origin)
