"""Six small skills for pretrained models, asked as plain few-shot lines (``few_shot.py``).

    skill         question                            difficulty
    addition      12 + 25                             1: 10-29 and one digit, 2: 10-49 each, 3: 50-99 and 10-49
    larger        Which is larger, [31 or 47?]        digits of both numbers, 1-3
    smaller       Which is smaller, [31 or 47?]       digits of both numbers, 1-3
    next_number   What number comes after [59?]       digits less one, 1-2
    first_letter  First letter of [tilo]              letters, 3-6 (made-up words: there are enough)
    word_problem  Tom has 5 apples and buys 4 more    1: add, 2: subtract, 3: add to a larger number

A word problem is answered by its sum, "5 + 4 = 9", of which the result is judged. A completion is judged by its first
line: the answer alone, or followed by words without further digits.

Proposals may hold other names, things and words, and of verbs those listed here, since whether to add or to subtract
hangs on them; and more numbers, as far as a question is still of one difficulty only. Sums: two digits and one; a first
number below 50 and two digits; one from 50 and two digits. Pairs: the digits of the larger. Word problems: the first
number has one digit (1), is below 100 (2), has two digits (3).
"""

from __future__ import annotations

import re

import numpy as np

from symphony_fl.learning.skills.arithmetic_shots import (
    ADDITION,
    FIRST_LETTER,
    LARGER,
    NEXT_NUMBER,
    SMALLER,
    WORD_PROBLEM,
)
from symphony_fl.learning.skills.base import ProposalError
from symphony_fl.learning.skills.few_shot import FewShotSkill

_RESULT = re.compile(r"(?:[^=\n]*=)?\s*(-?\d+)[^\d=\n]*")
_LETTER = re.compile(r"[\"']?([A-Za-z])(?![A-Za-z])[^\n]*")

_NAMES = ("Tom", "Anna", "Sam", "Lucy", "Ben", "Mia", "Leo", "Emma", "Jack", "Nora", "Paul", "Rosa")
_THINGS = ("apples", "books", "coins", "pens", "cards", "eggs", "stamps", "shells", "cookies", "berries")
_MORE = ("buys", "finds", "gets")
_LESS = ("loses", "sells", "drops")
_ONSETS = ("b", "c", "d", "f", "g", "h", "j", "k", "l", "m", "n", "p", "r", "s", "t", "v", "w", "z")
_VOWELS = ("a", "e", "i", "o", "u")

_PROPOSED_MORE = frozenset({*_MORE, "receives", "wins", "collects", "picks", "makes", "earns"})
_PROPOSED_LESS = frozenset({*_LESS, "eats", "uses", "breaks", "spends", "donates"})
_COUNT = r"([1-9][0-9]{0,3})"  # ASCII and without leading zeros: one number is written in one way
_SUM = re.compile(rf"{_COUNT} \+ {_COUNT}")
_PAIR = re.compile(rf"{_COUNT} or {_COUNT}\?")
_AFTER = re.compile(rf"{_COUNT}\?")
_WORD = re.compile(r"([a-z]+)")
_STORY = re.compile(
    rf"[A-Z][a-z]{{1,11}} has {_COUNT} [a-z]{{3,14}}(?: [a-z]{{3,14}})? and ([a-z]+) {_COUNT}( more)?"
)

_ADDENDS = {  # by difficulty
    1: (range(10, 30), range(1, 10)),
    2: (range(10, 50), range(10, 50)),
    3: (range(50, 100), range(10, 50)),
}
_PROPOSED_ADDENDS = {
    1: (range(10, 100), range(1, 10)),
    2: (range(10, 50), range(10, 100)),
    3: (range(50, 100), range(10, 100)),
}
_KEPT = {1: range(2, 10), 2: range(2, 10), 3: range(10, 21)}  # had and added to, or left
_CHANGED = range(1, 10)
_PROPOSED_HAD = {1: range(1, 10), 2: range(1, 100), 3: range(10, 100)}


def _draw(rng: np.random.Generator, numbers: range) -> int:
    """Draw one integer uniformly from a range of step 1."""
    return int(rng.integers(numbers[0], numbers[-1] + 1))


def _get_digit_range(digits: int) -> range:
    """Return the positive integers with exactly this many digits: 10 to 99 for 2."""
    return range(10 ** (digits - 1), 10**digits)


def _match_question(form: re.Pattern[str], question: str) -> tuple[str, ...]:
    """Return the groups of a question that matches the pattern.

    Raises
    ------
    ProposalError
        The question does not match.
    """
    match = form.fullmatch(question)
    if match is None:
        raise ProposalError("unparsable", f"{question[:60]!r} does not match the pattern {form.pattern!r}")
    return match.groups(default="")


def _check_range(number: int, allowed: range) -> None:
    """Raise ProposalError (`out_of_bounds`) unless the value is in `allowed`."""
    if number not in allowed:
        raise ProposalError("out_of_bounds", f"{number} is outside {allowed[0]}..{allowed[-1]}")


def _draw_addition(rng: np.random.Generator, difficulty: int) -> str:
    """Draw a question such as `12 + 25`, with addends in the difficulty's ranges."""
    first, second = _ADDENDS[difficulty]
    return f"{_draw(rng, first)} + {_draw(rng, second)}"


def _solve_addition(question: str, difficulty: int) -> str:
    """Return the sum of a question `a + b`. Raises ProposalError for another form or difficulty."""
    numbers = [int(digits) for digits in _match_question(_SUM, question)]
    for addend, allowed in zip(numbers, _PROPOSED_ADDENDS[difficulty], strict=True):
        _check_range(addend, allowed)
    return str(sum(numbers))


def _draw_pair(rng: np.random.Generator, digits: int) -> str:
    """Draw a question such as `31 or 47?`, of two distinct numbers with this many digits."""
    a = _draw(rng, _get_digit_range(digits))
    b = _draw(rng, _get_digit_range(digits))
    return f"{a} or {b}?" if a != b else _draw_pair(rng, digits)


def _solve_larger(question: str, difficulty: int) -> str:
    """Return the larger number of a question `a or b?`. Raises ProposalError as `_read_pair` does."""
    return str(max(_read_pair(question, difficulty)))


def _solve_smaller(question: str, difficulty: int) -> str:
    """Return the smaller number of a question `a or b?`. Raises ProposalError as `_read_pair` does."""
    return str(min(_read_pair(question, difficulty)))


def _read_pair(question: str, digits: int) -> tuple[int, int]:
    """Parse `a or b?`. Raises ProposalError unless the numbers differ and the larger has this many digits."""
    a, b = (int(group) for group in _match_question(_PAIR, question))
    _check_range(max(a, b), _get_digit_range(digits))
    if a == b:
        raise ProposalError("trivial", f"compares {a} with itself")
    return a, b


def _draw_next_number(rng: np.random.Generator, difficulty: int) -> str:
    """Draw a question such as `59?`, of a number with `difficulty + 1` digits."""
    return f"{_draw(rng, _get_digit_range(difficulty + 1))}?"


def _solve_next_number(question: str, difficulty: int) -> str:
    """Return n + 1 for a question `n?`. Raises ProposalError unless n has `difficulty + 1` digits."""
    (digits,) = _match_question(_AFTER, question)
    _check_range(int(digits), _get_digit_range(difficulty + 1))
    return str(int(digits) + 1)


def _draw_first_letter(rng: np.random.Generator, difficulty: int) -> str:
    """Draw a pseudo-word of `difficulty` letters, alternating consonants and vowels."""
    letters = [str(rng.choice(_VOWELS if index % 2 else _ONSETS)) for index in range(difficulty)]
    return "".join(letters)


def _solve_first_letter(question: str, difficulty: int) -> str:
    """Return a word's first letter. Raises ProposalError unless it has `difficulty` lower-case letters."""
    (word,) = _match_question(_WORD, question)
    if len(word) != difficulty:
        raise ProposalError("out_of_bounds", f"{word!r} has {len(word)} letters, not {difficulty}")
    return word[0]


def _draw_word_problem(rng: np.random.Generator, difficulty: int) -> str:
    """Draw a story such as `Tom has 5 apples and buys 4 more`: a subtraction at difficulty 2, else an addition."""
    name = str(rng.choice(_NAMES))
    thing = str(rng.choice(_THINGS))
    b = _draw(rng, _CHANGED)
    a = _draw(rng, _KEPT[difficulty])
    if difficulty == 2:
        return f"{name} has {a + b} {thing} and {rng.choice(_LESS)} {b}"
    return f"{name} has {a} {thing} and {rng.choice(_MORE)} {b} more"


def _solve_word_problem(question: str, difficulty: int) -> str:
    """Return the result of a one-step story. Raises ProposalError for another form, verb or difficulty."""
    had, verb, changed, more = _match_question(_STORY, question)
    a = int(had)
    b = int(changed)
    adds = verb in _PROPOSED_MORE
    if not adds and (more or verb not in _PROPOSED_LESS):
        raise ProposalError("unparsable", f"'{verb} {changed}{more}' is not a known addition or subtraction")
    if adds == (difficulty == 2):
        raise ProposalError("out_of_bounds", f"{verb!r} is not allowed at difficulty {difficulty}")
    _check_range(a, _PROPOSED_HAD[difficulty])
    _check_range(b, _CHANGED)
    if b > a and not adds:
        raise ProposalError("out_of_bounds", f"cannot subtract {b} from {a}")
    return str(a + b if adds else a - b)


_NUMBER_ALONE = "Answer with the number alone."

ARITHMETIC: tuple[FewShotSkill, ...] = (
    FewShotSkill(
        "addition",
        _draw_addition,
        _solve_addition,
        "3 + 4 = 7\n21 + 6 = 27\n34 + 15 = 49\n",
        ("", " ="),
        ADDITION,
        _NUMBER_ALONE,
        range(1, 4),
    ),
    FewShotSkill(
        "larger",
        _draw_pair,
        _solve_larger,
        "Q: Which is larger, 8 or 3?\nA: 8\nQ: Which is larger, 25 or 61?\nA: 61\n",
        ("Q: Which is larger, ", "\nA:"),
        LARGER,
        _NUMBER_ALONE,
        range(1, 4),
    ),
    FewShotSkill(
        "smaller",
        _draw_pair,
        _solve_smaller,
        "Q: Which is smaller, 8 or 3?\nA: 3\nQ: Which is smaller, 25 or 61?\nA: 25\n",
        ("Q: Which is smaller, ", "\nA:"),
        SMALLER,
        _NUMBER_ALONE,
        range(1, 4),
    ),
    FewShotSkill(
        "next_number",
        _draw_next_number,
        _solve_next_number,
        "Q: What number comes after 7?\nA: 8\nQ: What number comes after 149?\nA: 150\n"
        "Q: What number comes after 32?\nA: 33\n",
        ("Q: What number comes after ", "\nA:"),
        NEXT_NUMBER,
        _NUMBER_ALONE,
        range(1, 3),
    ),
    FewShotSkill(
        "first_letter",
        _draw_first_letter,
        _solve_first_letter,
        "Q: First letter of garden\nA: g\nQ: First letter of melon\nA: m\nQ: First letter of tiger\nA: t\n",
        ("Q: First letter of ", "\nA:"),
        FIRST_LETTER,
        "Answer with the letter alone.",
        range(3, 7),
        answer_form=_LETTER,
    ),
    FewShotSkill(
        "word_problem",
        _draw_word_problem,
        _solve_word_problem,
        "Kim has 3 dolls and buys 4 more: 3 + 4 = 7\nMax has 9 nuts and loses 5: 9 - 5 = 4\n",
        ("", ":"),
        WORD_PROBLEM,
        "How many are there now? Write the sum or difference, like 3 + 4 = 7, and nothing else.",
        range(1, 4),
        answer_form=_RESULT,
        max_new_tokens=12,
    ),
)
