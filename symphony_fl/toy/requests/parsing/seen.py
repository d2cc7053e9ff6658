"""What the encoder sees of a request."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import numpy as np
from tokenizers import Tokenizer

from symphony_fl.toy.requests.words import Word

LETTERS_OF_SKILLS = frozenset("abcdefghijklmnopqrst")


class Seen(NamedTuple):
    """A request as tokens.

    Attributes
    ----------
    tokens : int [T].
    first : of each word, its first token, int [W].
    features : of each word, float32 [W, FEATURES].
    """

    tokens: np.ndarray
    first: np.ndarray
    features: np.ndarray


def load_tokenizer(folder: Path) -> Tokenizer:
    """The encoder's, which cuts no text and fills none up."""
    tokenizer = Tokenizer.from_file(str(folder / "tokenizer.json"))
    tokenizer.no_truncation()
    tokenizer.no_padding()
    return tokenizer


def seen(words: Sequence[Word], tokenizer: Tokenizer) -> Seen:
    """Numbers of several digits look alike: what is asked for does not depend on them."""
    found = tokenizer.encode([_shown(word) for word in words], is_pretokenized=True)
    first = {word: place for place, word in reversed(list(enumerate(found.word_ids))) if word is not None}
    return Seen(
        np.array(found.ids),
        np.array([first.get(place, 0) for place in range(len(words))]),
        np.array([_features(word) for word in words], np.float32),
    )


def _shown(word: Word) -> str:
    if word.kind != "number" or len(word.value) < 2:
        return word.value if word.quoted else word.text
    return "42" if len(word.value) == 2 else "365"


def _features(word: Word) -> list[bool]:
    letters = word.kind == "word" and LETTERS_OF_SKILLS.issuperset(word.value)
    return [
        word.kind == "word",
        word.kind == "number",
        word.kind == "sign",
        word.quoted,
        letters and 1 < len(word.value) < 8,
        word.kind == "number" and len(word.value) > 1,
    ]
