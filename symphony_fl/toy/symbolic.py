"""Ten procedural skills over short strings and small numbers, for the bundled toy model.

A prompt is one token that names the skill, the question, and ``=``; the answer follows and ends with the end of
sequence: ``<reverse>abc=`` -> ``cba``. The tokenizer of ``tiny`` reads every other character as one token.

    skill       question        answer      difficulty
    reverse     abcd            dcba        letters, 1-7 (so for every string skill)
    sort        dbca            abcd
    duplicate   abc             aabbcc
    next        abt             bca         each letter's successor; the last letter's is the first
    swap        abcde           badce       neighbours change places, pair by pair
    rotate      abcd            bcda        the first letter goes to the end
    max         741         7           the largest digit; digits, 1-7
    min         741         1
    add         17+2        19          digits of the first number, 1-3; at most 4 is added
    subtract    42-3        39          digits of the first number, 1-3; at most 4 is taken away

The ``_long`` and ``_far`` variants use the same prompts with up to nine and sixteen letters or digits. This
exceeds the toy model's warm start, so there is something new to learn.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

import numpy as np

from symphony_fl.learning.skills.base import ProposalError, SkillError, Task, draw_difficulty

LETTERS = "abcdefghijklmnopqrst"
DIGITS = "0123456789"
PUNCTUATION = "=+-"
LONGEST = 7
SMALL = 4


@dataclass(frozen=True)
class SymbolicSkill:
    """A symbolic skill: ``draw(rng, difficulty)`` samples a question, and ``solve(question)`` returns its answer.

    ``form(difficulty)`` is a regular expression for all questions that ``draw`` can sample. ``word`` is the
    name in the prompt's token, if it differs from the skill's. The stop strings are for other models, since
    the toy model cannot generate them.
    """

    name: str
    draw: Callable[[np.random.Generator, int], str]
    solve: Callable[[str], str]
    form: Callable[[int], str]
    difficulties: range
    max_new_tokens: int = 2 * LONGEST + 2
    word: str = ""

    stop = proposal_stop = ("\n",)
    cacheable = True

    @property
    def computes_answer(self) -> bool:
        """Always true: `solve` computes a proposal's answer from its question."""
        return True

    @property
    def proposal_tokens(self) -> int:
        """The token limit for generating a proposed question in self-play."""
        return self.difficulties[-1] + 3

    def task(self, question: str, difficulty: int) -> Task:
        """Build the task for a question, with its prompt, such as ``<reverse>abc=``, and its computed answer."""
        return Task(
            self.name, f"{skill_token(self.word or self.name)}{question}=", self.solve(question), difficulty
        )

    def generate(self, rng: np.random.Generator, difficulty: int | None = None) -> Task:
        level = draw_difficulty(rng, self.difficulties, difficulty, self.name)
        return self.task(self.draw(rng, level), level)

    def verify(self, task: Task, completion: str) -> float:
        """Return 1 for an exact match with the answer, else 0."""
        return float(completion == task.answer)

    def propose_prompt(self, examples: Sequence[Task], difficulty: int) -> str:
        """Return the self-play prompt for a new question, such as ``=<reverse>4=``.

        Examples are omitted, because they would not fit. Raises SkillError for a difficulty outside the skill's range.
        """
        if difficulty not in self.difficulties:
            levels = self.difficulties
            raise SkillError(
                f"skill {self.name!r}: difficulty {difficulty} is outside {levels[0]}..{levels[-1]}"
            )
        return f"={skill_token(self.word or self.name)}{difficulty}="

    def proposal_of(self, task: Task) -> str:
        """Return the task's question, as a proposer would write it."""
        return question_of(task)

    def parse_proposal(self, text: str, difficulty: int) -> Task:
        """Parse a proposed question into a task, or raise ProposalError."""
        longest = self.difficulties[-1] + 2
        if len(text) > longest:
            raise ProposalError("too_long", f"{len(text)} characters exceed the limit of {longest}")
        if not re.fullmatch(self.form(difficulty), text):
            other = any(re.fullmatch(self.form(level), text) for level in self.difficulties)
            message = f"{text!r} is not a valid {self.name} question of difficulty {difficulty}"
            raise ProposalError("out_of_bounds" if other else "unparsable", message)
        return replace(self.task(text, difficulty), origin="proposed")

    def chat(self, task: Task) -> list[dict[str, str]]:
        """Format the task as a chat message for other models; the toy model has no chat template."""
        asked = f"Apply {self.name!r} to {question_of(task)!r}. Answer with the result alone."
        return [{"role": "user", "content": asked}]


def skill_token(name: str) -> str:
    """Return the token that opens every prompt of a skill."""
    return f"<{name}>"


def is_readable(text: str) -> bool:
    """Return whether the toy model's vocabulary covers a text."""
    return _READABLE.fullmatch(text) is not None


def question_of(task: Task) -> str:
    """Extract the question from a symbolic prompt: ``<reverse>abc=`` -> ``abc``."""
    return task.prompt[task.prompt.index(">") + 1 : -1]


def _draw_letters(rng: np.random.Generator, length: int) -> str:
    return "".join(LETTERS[i] for i in rng.integers(len(LETTERS), size=length))


def _draw_digits(rng: np.random.Generator, length: int) -> str:
    return "".join(DIGITS[i] for i in rng.integers(len(DIGITS), size=length))


def _draw_number(rng: np.random.Generator, digits: int) -> int:
    """Sample uniformly among the numbers with this many digits; 0 has one digit."""
    return int(rng.integers(10 ** (digits - 1) if digits > 1 else 0, 10**digits))


def _draw_sum(rng: np.random.Generator, digits: int) -> str:
    """Sample a question such as ``17+2``: a number with this many digits, plus 0 to `SMALL`."""
    return f"{_draw_number(rng, digits)}+{rng.integers(SMALL + 1)}"


def _draw_difference(rng: np.random.Generator, digits: int) -> str:
    """Sample a question such as ``42-3``: a number with this many digits, minus 0 to `SMALL`, never below zero."""
    minuend = _draw_number(rng, digits)
    return f"{minuend}-{rng.integers(min(minuend, SMALL) + 1)}"


def _duplicate_letters(text: str) -> str:
    """Write each letter twice: ``abc`` -> ``aabbcc``."""
    return "".join(letter * 2 for letter in text)


def _shift_letters(text: str) -> str:
    """Replace each letter by its successor in `LETTERS`; the last one wraps around to the first."""
    return "".join(LETTERS[(LETTERS.index(letter) + 1) % len(LETTERS)] for letter in text)


def _swap_pairs(text: str) -> str:
    """Swap adjacent letters pair by pair: ``abcde`` -> ``badce``."""
    return "".join(text[i : i + 2][::-1] for i in range(0, len(text), 2))


def _add(question: str) -> str:
    """Solve a sum: ``17+2`` -> ``19``."""
    left, right = question.split("+")
    return str(int(left) + int(right))


def _subtract(question: str) -> str:
    """Solve a difference: ``42-3`` -> ``39``."""
    left, right = question.split("-")
    return str(int(left) - int(right))


def _build_letters_pattern(length: int) -> str:
    """Return a regular expression for exactly `length` of the toy model's `LETTERS`."""
    return f"[{LETTERS[0]}-{LETTERS[-1]}]{{{length}}}"


def _build_digits_pattern(length: int) -> str:
    """Return a regular expression for exactly `length` digits, leading zeros allowed."""
    return f"[0-9]{{{length}}}"


def _build_number_pattern(digits: int) -> str:
    """Return a regular expression for a number with this many digits and no leading zero; one digit may be 0."""
    return "[0-9]" if digits == 1 else f"[1-9][0-9]{{{digits - 1}}}"


def _build_sum_pattern(digits: int) -> str:
    """Return a regular expression for a question such as ``17+2``: a number of `digits` digits, plus 0 to `SMALL`."""
    return rf"{_build_number_pattern(digits)}\+[0-{SMALL}]"


def _build_difference_pattern(digits: int) -> str:
    """Return the pattern of subtraction questions, excluding those with a negative result."""
    small = "|".join(f"{minuend}-[0-{minuend}]" for minuend in range(SMALL))
    single_digit = f"(?:{small}|[{SMALL}-9]-[0-{SMALL}])"
    return single_digit if digits == 1 else f"{_build_number_pattern(digits)}-[0-{SMALL}]"


_LENGTHS = range(1, LONGEST + 1)
_SIZES = range(1, 4)

SYMBOLIC: tuple[SymbolicSkill, ...] = (
    SymbolicSkill("reverse", _draw_letters, lambda text: text[::-1], _build_letters_pattern, _LENGTHS),
    SymbolicSkill(
        "sort", _draw_letters, lambda text: "".join(sorted(text)), _build_letters_pattern, _LENGTHS
    ),
    SymbolicSkill("duplicate", _draw_letters, _duplicate_letters, _build_letters_pattern, _LENGTHS),
    SymbolicSkill("next", _draw_letters, _shift_letters, _build_letters_pattern, _LENGTHS),
    SymbolicSkill("swap", _draw_letters, _swap_pairs, _build_letters_pattern, _LENGTHS),
    SymbolicSkill(
        "rotate", _draw_letters, lambda text: text[1:] + text[:1], _build_letters_pattern, _LENGTHS
    ),
    SymbolicSkill("max", _draw_digits, max, _build_digits_pattern, _LENGTHS),
    SymbolicSkill("min", _draw_digits, min, _build_digits_pattern, _LENGTHS),
    SymbolicSkill("add", _draw_sum, _add, _build_sum_pattern, _SIZES),
    SymbolicSkill("subtract", _draw_difference, _subtract, _build_difference_pattern, _SIZES),
)

_READABLE = re.compile(
    f"(?:{'|'.join(skill_token(skill.name) for skill in SYMBOLIC)}|[{re.escape(LETTERS + DIGITS + PUNCTUATION)}])*"
)

HARDER = 9
"""Length of the hardest ``_long`` questions, two more than the toy model was trained on."""

FARTHEST = 16
"""Length of the hardest ``_far`` questions, most of which stay unsolved for a long time."""


def _extend_skills(ending: str, hardest: int) -> tuple[SymbolicSkill, ...]:
    """Derive variants of the string skills with questions of up to ``hardest`` letters or digits."""
    return tuple(
        replace(
            skill,
            name=skill.name + ending,
            word=skill.name,
            difficulties=range(1, hardest + 1),
            max_new_tokens=2 * hardest + 2,
        )
        for skill in SYMBOLIC
        if skill.difficulties == _LENGTHS
    )


LONG = _extend_skills("_long", HARDER)
FAR = _extend_skills("_far", FARTHEST)
