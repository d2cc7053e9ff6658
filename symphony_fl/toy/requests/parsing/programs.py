"""What the parser writes: a program of steps, one symbol at a time, and which symbol may follow which.

    sort dbca, then reverse it                         sort dbca  reverse -1
    how much is 29 minus the smallest digit of 6857    min 6857  subtract 29 -1
    move the letters of cab along by one               next or rotate cab
    change cab                                         unclear cab
    reverse it                                         reverse missing

A symbol is a name of `SYMBOLS`, or the place of a word of the request, counted from `len(SYMBOLS)`. -1 is the result of
the step before, -2 that of the one before it. So all that a request can bring about is a choice among these symbols.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

WORD_SKILLS = ("reverse", "sort", "duplicate", "next", "swap", "rotate")
DIGIT_SKILLS = ("max", "min")
SUMS = ("add", "subtract")
SKILLS = (*WORD_SKILLS, *DIGIT_SKILLS, *SUMS)
MOST_STEPS = 8
REACH = 6
"""How many steps back a result can be named."""

END, OR, UNCLEAR, MISSING = range(4)
SYMBOLS = ("end", "or", "unclear", "missing", *SKILLS, *(f"-{back}" for back in range(1, REACH + 1)))
_FIRST_SKILL = SYMBOLS.index(SKILLS[0])
_FIRST_RESULT = SYMBOLS.index("-1")

Argument = int | str | None
"""Place of a word of the request, the result of a step ("#0" is the first one's), or missing."""


@dataclass(frozen=True)
class ParsedStep:
    """One step: its skill, several where each may be meant, none where any may be; and what it is applied to."""

    skills: tuple[str, ...]
    arguments: tuple[Argument, ...]


def symbols_of(steps: Sequence[ParsedStep]) -> list[int]:
    """The program of these steps, its end included."""
    program = []
    for number, step in enumerate(steps):
        for place, skill in enumerate(step.skills):
            if place > 0:
                program.append(OR)
            program.append(SYMBOLS.index(skill))
        if not step.skills:
            program.append(UNCLEAR)
        for argument in step.arguments:
            if isinstance(argument, str):
                program.append(SYMBOLS.index(f"-{number - int(argument[1:])}"))
            else:
                program.append(MISSING if argument is None else len(SYMBOLS) + argument)
    return [*program, END]


class Program:
    """A program in the making.

    Parameters
    ----------
    words : of the request.
    signs : places of those that are signs: no skill is applied to them.
    """

    def __init__(self, words: int, signs: frozenset[int] = frozenset()) -> None:
        self._words = words
        self._signs = signs
        self._skills: list[str] = []
        self._arguments: list[Argument] = []
        self.steps: list[ParsedStep] = []
        self.ended = False
        self._asks = "step"  # or "skill" after an "or", or "argument"

    def copy(self) -> Program:
        """One that can go on in another way."""
        other = Program(self._words, self._signs)
        other._skills = [*self._skills]
        other._arguments = [*self._arguments]
        other.steps = [*self.steps]
        other.ended = self.ended
        other._asks = self._asks
        return other

    def allowed(self) -> list[int]:
        """The symbols that may follow, at least one."""
        if self._asks == "step":
            going_on = [UNCLEAR, *(SYMBOLS.index(skill) for skill in SKILLS)]
            return [END, *(going_on if len(self.steps) < MOST_STEPS else [])]
        if self._asks == "skill":
            return [SYMBOLS.index(skill) for skill in self._others()]
        results = [
            _FIRST_RESULT + back
            for back in range(min(REACH, len(self.steps)))
            if self._takes_result_of(self.steps[-1 - back])
        ]
        words = [len(SYMBOLS) + place for place in range(self._words) if place not in self._signs]
        told = [MISSING, *results, *words]
        taken = [*self._arguments, *self._summed(), *self._done()]
        arguments = [one for one in told if one == MISSING or self._argument(one) not in taken]
        return [OR, *arguments] if self._skills and not self._arguments and self._others() else arguments

    def add(self, symbol: int) -> None:
        """Goes on with a symbol that is allowed."""
        if symbol == END:
            self.ended = True
        elif symbol == OR:
            self._asks = "skill"
        elif _FIRST_SKILL <= symbol < _FIRST_RESULT:
            self._skills.append(SYMBOLS[symbol])
            self._asks = "argument"
        elif symbol == UNCLEAR:
            self._asks = "argument"
        else:
            self._arguments.append(self._argument(symbol))
            if len(self._arguments) == (2 if self._skills and self._skills[0] in SUMS else 1):
                self.steps.append(ParsedStep(tuple(self._skills), tuple(self._arguments)))
                self._skills = []
                self._arguments = []
                self._asks = "step"

    def _others(self) -> list[str]:
        """Skills that take the same as those that the step has."""
        kind = next(kind for kind in (WORD_SKILLS, DIGIT_SKILLS, SUMS) if self._skills[0] in kind)
        return [skill for skill in kind if skill not in self._skills]

    def _summed(self) -> list[Argument]:
        """What sums were made of, where this is a sum, too: each number counts once."""
        if not set(self._skills) & set(SUMS):
            return []
        return [one for step in self.steps if set(step.skills) & set(SUMS) for one in step.arguments]

    def _done(self) -> list[Argument]:
        """What these very skills were applied to: the same is not asked for twice."""
        alike = [step for step in self.steps if step.skills == tuple(self._skills)]
        return [step.arguments[0] for step in alike if len(step.arguments) == 1]

    def _takes_result_of(self, step: ParsedStep) -> bool:
        """No sum is made of words, and no letters of a number are sorted."""
        if not step.skills or not self._skills:
            return True
        return (step.skills[0] in WORD_SKILLS) == (self._skills[0] in WORD_SKILLS)

    def _argument(self, symbol: int) -> Argument:
        if symbol == MISSING:
            return None
        if symbol < len(SYMBOLS):
            return f"#{len(self.steps) - 1 - (symbol - _FIRST_RESULT)}"
        return symbol - len(SYMBOLS)
