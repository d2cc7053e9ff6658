"""Texts with marks around their values become requests with programs (for `programs.py`)."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass

import numpy as np
from phrases import CLOSE, OPEN

from symphony_fl.toy.requests.parsing.programs import Argument, ParsedStep
from symphony_fl.toy.requests.words import Word, words_of

UNDONE, UNDONE_END = "\x03", "\x04"
"""Around what no skill does."""


class Unfit(ValueError):
    """Phrases that do not go together: another one is drawn."""


@dataclass(frozen=True)
class Example:
    """A request, its words, the program, and which words ask for what no skill does."""

    text: str
    words: list[Word]
    steps: list[ParsedStep]
    undone: np.ndarray


def _ordered(skills: Sequence[str], arguments: Sequence[Argument]) -> tuple[Argument, ...]:
    """One way to write a sum: results first, then numbers as they stand in the text.

    What is taken from a result, or a result from it, stays in its place.
    """
    results = [one for one in arguments if isinstance(one, str)]
    numbers = sorted(one for one in arguments if isinstance(one, int))
    if len(results) + len(numbers) < len(arguments) or ("subtract" in skills and results):
        return tuple(arguments)
    return (*results, *numbers)


def read_marked(marked: str, steps: Sequence[ParsedStep]) -> Example:
    """Convert the markers in a text to word positions."""
    text, opened, undone = "", [], []
    for piece in re.split(f"([{OPEN}{CLOSE}{UNDONE}{UNDONE_END}])", marked):
        if piece == OPEN:
            opened.append([len(text), 0])
        elif piece == CLOSE:
            opened[-1][1] = len(text)
        elif piece == UNDONE:
            undone.append([len(text), 1 << 30])
        elif piece == UNDONE_END:
            undone[-1][1] = len(text)
        else:
            text += piece
    words = words_of(text)
    places = [
        next(
            (
                place
                for place, word in enumerate(words)
                if word.end > start and word.start < end and word.kind != "sign"
            ),
            None,
        )
        for start, end in opened
    ]
    if None in places:
        raise Unfit(f"{text!r}: a value is no word")
    told = [
        ParsedStep(
            step.skills,
            _ordered(step.skills, [places[one] if isinstance(one, int) else one for one in step.arguments]),
        )
        for step in steps
    ]
    inside = [any(start <= word.start < end for start, end in undone) for word in words]
    return Example(text, words, told, np.array(inside, np.float32))
