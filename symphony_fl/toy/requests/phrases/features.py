"""What the reader sees of a text: names of features, hashed as in `society/matching.py`, so no list of words ships."""

from __future__ import annotations

import re
import zlib
from collections.abc import Iterator, Sequence
from functools import lru_cache
from string import ascii_lowercase
from typing import NamedTuple

import numpy as np

from symphony_fl.toy.requests.words import Word

SIZE = 1 << 15
"""Of the weights of steps."""
ARGUMENT_SIZE = 1 << 17
"""Of those that tell arguments."""
ARGUMENT = "{}"
"""Stands for what a skill is applied to, in phrases and in what the reader sees."""

CORRECTED = range(5, 17)
"""Lengths of words whose typing errors are corrected: a shorter one is too much like others."""

_ENDING = re.compile(r"(?<=\w{3})(?:ing|ed|es|e|s|d)$")


class StepFeatures(NamedTuple):
    """Per word: its own, with the one before, with the one before that; of a step that starts or ends there."""

    own: list[list[int]]
    pairs: list[list[int]]
    gaps: list[list[int]]
    starts: list[list[int]]
    ends: list[list[int]]


class Seen(NamedTuple):
    """A word as the reader sees it.

    Attributes
    ----------
    text : with its typing error corrected.
    known : whether examples have it.
    stem : without its ending.
    own : features of the word alone: its stem and, against other typing errors, every three letters.
    """

    text: str
    known: bool
    stem: str
    own: list[int]


class Vocabulary:
    """What the reader knows of English words.

    Parameters
    ----------
    english : which `letter_groups` they have, bool [SIZE].
    known : hashes of the words of examples, to which typing errors are corrected, uint32 [n].
    """

    def __init__(self, english: np.ndarray, known: np.ndarray) -> None:
        self.english = english
        self.stored = {"english": english, "known": known}
        self._known = frozenset(known.tolist())
        self.seen = lru_cache(8192)(self._seen)

    def _seen(self, word: str) -> Seen:
        text = self._corrected(word)
        stem = _stem(text)
        groups = letter_groups(word) if word.isalpha() and len(word) > 3 else []
        return Seen(text, self._knows(text), stem, [*_hashed(f"u{stem}"), *groups])

    def _corrected(self, word: str) -> str:
        """The word of the examples that is one error away; the word itself where there is none."""
        if len(word) not in CORRECTED or not word.isalpha() or self._knows(word):
            return word
        return next((other for other in _misspelt(word) if self._knows(other)), word)

    def _knows(self, word: str) -> bool:
        return zlib.crc32(word.encode()) in self._known


def _misspelt(word: str) -> Iterator[str]:
    """All texts that are one typing error away."""
    cuts = [(word[:i], word[i:]) for i in range(len(word) + 1)]
    yield from (start + end[1] + end[0] + end[2:] for start, end in cuts if len(end) > 1)
    yield from (start + end[1:] for start, end in cuts if end)
    yield from (start + letter + end for start, end in cuts for letter in ascii_lowercase)
    yield from (start + letter + end[1:] for start, end in cuts if end for letter in ascii_lowercase)


def step_features(shown: Sequence[str], vocabulary: Vocabulary) -> StepFeatures:
    """Of words, arguments replaced."""
    seen = [vocabulary.seen(word) for word in shown]
    stems = ["^", *(word.stem for word in seen), "$"]
    places = range(1, len(shown) + 1)
    return StepFeatures(
        [word.own for word in seen],
        [_hashed(f"b{stems[i - 1]}|{stems[i]}") for i in places],
        [_hashed(f"c{stems[i - 2]}|{stems[i]}") if i > 1 else [] for i in places],
        [
            _hashed(
                f"s{stems[i]}",
                f"p{stems[i - 1]}",
                f"q{stems[i - 1]}|{stems[i]}",
                f"r{stems[i]}|{stems[i + 1]}",
            )
            for i in places
        ],
        [_hashed(f"e{stems[i]}", f"f{stems[i + 1]}", f"g{stems[i - 1]}|{stems[i]}") for i in places],
    )


class ArgumentFeatures(NamedTuple):
    """Of one word: those around it and its form; the word itself."""

    around: list[int]
    own: list[int]


def argument_features(words: Sequence[Word], vocabulary: Vocabulary) -> list[ArgumentFeatures]:
    """What tells whether a word is what a skill is applied to."""
    seen = [
        vocabulary.seen("#" if word.kind == "number" and word.text[-1].isdigit() else word.text)
        for word in words
    ]
    shown = ["^^", "^", *(word.text for word in seen), "$", "$$"]
    quotes = any(word.quoted and word.kind == "word" for word in words)
    found = []
    for i, word in enumerate(words):
        before2 = shown[i]
        before = shown[i + 1]
        after = shown[i + 3]
        after2 = shown[i + 4]
        kind = "n" if word.kind == "number" else "w"
        names = [
            f"{kind}bias",
            f"{kind}-1{before}",
            f"{kind}-2{before2}",
            f"{kind}+1{after}",
            f"{kind}+2{after2}",
        ]
        names += [f"{kind}-12{before2}|{before}", f"{kind}+12{after}|{after2}", f"{kind}-+{before}|{after}"]
        if kind == "n":
            short = len(word.text) < 2 or word.text != word.value
            names += [f"ln{min(len(word.value), 4)}", f"={word.text}" if short else "=#", f"i{min(i, 2)}"]
            found.append(ArgumentFeatures(_hashed(*names, size=ARGUMENT_SIZE), []))
            continue
        names += [f"q{word.quoted}{quotes}", f"len{min(len(word.text), 9)}"]
        groups = letter_groups(word.text)
        strange = len(groups) - int(vocabulary.english[groups].sum())  # "dbca" is no English word
        names += [f"strange{min(strange, 4)}", f"share{5 * strange // len(groups)}", f"known{seen[i].known}"]
        own = _hashed(f"={word.text}", f"s{_stem(word.text)}", size=ARGUMENT_SIZE)
        found.append(ArgumentFeatures(_hashed(*names, size=ARGUMENT_SIZE), own))
    return found


def _hashed(*names: str, size: int = SIZE) -> list[int]:
    return [zlib.crc32(name.encode()) % size for name in names]


@lru_cache(4096)
def _stem(word: str) -> str:
    stem = _ENDING.sub("", word)
    return stem[:-1] if len(stem) > 3 and stem[-1] == stem[-2] else stem


@lru_cache(4096)
def letter_groups(word: str) -> list[int]:
    """Of every three letters, both ends of the word counted as one."""
    padded = f"^{word}$"
    return _hashed(*(f"t{padded[i : i + 3]}" for i in range(len(padded) - 2)))
