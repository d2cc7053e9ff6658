"""The words, numbers and signs of a text."""

from __future__ import annotations

import re
import unicodedata
from dataclasses import dataclass
from typing import Literal

Kind = Literal["word", "number", "sign"]

_UNITS = (
    "zero one two three four five six seven eight nine ten eleven twelve thirteen fourteen fifteen sixteen seventeen "
    "eighteen nineteen"
).split()
_TENS = "twenty thirty forty fifty sixty seventy eighty ninety".split()
_VALUES = {
    **{word: value for value, word in enumerate(_UNITS)},
    **{word: 10 * value for value, word in enumerate(_TENS, 2)},
}
_DIGITS = "|".join(_UNITS[1:10])
_BELOW_100 = rf"(?:{'|'.join(_TENS)})(?:[\s-]+(?:{_DIGITS}))?|{'|'.join(_UNITS)}"
_SPOKEN = rf"(?:a|{_DIGITS})[\s-]+hundred(?:(?:[\s-]+and)?[\s-]+(?:{_BELOW_100}))?|{_BELOW_100}"
_OPENING = "\"'`\u201c\u2018\u00ab"
_CLOSING = "\"'`\u201d\u2019\u00bb"
_LETTER = r"[^\W\d_]"
_UNSEEN = "\u00ad\u200b-\u200f\u202a-\u202e\u2060-\u2064\ufeff"
"""Signs that take no room: they may stand within a word."""
_ACCENTS = "\u0300-\u036f"
_LETTERS = rf"{_LETTER}(?:{_LETTER}|[{_ACCENTS}{_UNSEEN}])*"
_PIECE = re.compile(
    r"(?P<and>\b(?:as well as|together with|along with)\b)"
    rf"|(?P<spaced>\b{_LETTER}(?:(?:\s*[,-]\s*|\s+|\.)(?:and\s+)?{_LETTER}\b){{2,}}(?!'))"  # d, b, c and a
    rf"|(?P<spoken>\b(?:{_SPOKEN})\b)"
    rf"|(?P<mixed>[^\W_]*{_LETTER}(?:\d|_+(?=[^\W_]))(?:[^\W_]|_+(?=[^\W_]))*)"  # r2d2, snake_case
    r"|(?P<number>(?<![\w)])(?<!\d )-\d+(?:\.\d+)*|\d{1,3}(?:,\d{3})+(?!,?\d)|\d+(?:\.\d+)*)"
    rf"|(?P<word>{_LETTERS}(?:['\u2019](?:s|t|re|ll|ve|d|m)\b)?)"
    rf"|(?P<sign>->|=>|\u2192|[^\s\w{_UNSEEN}\ud800-\udfff])",
    re.IGNORECASE,
)
_COMPOUND = re.compile(
    rf"(?:\b(?:{_SPOKEN})|(?<!\d)\d+)"
    r"(?:[\s-]*(?:hundred|thousand|[mb]illion|dozen)\b|[\u00b2\u00b3\u00b9\u00bc-\u00be])"
    rf"|(?P<measure>(?<!\d)\d+{_LETTERS})"
    rf"|{_LETTERS}(?:[-'\u2019@]{_LETTERS})+",
    re.IGNORECASE,
)
"""Pieces that mean something else together: "two million", "self-made"."""


_SHORT_IS = frozenset("it that what here there who where how he she let when one everything this".split())
"""Before "'s", these say "it is"; other words own something: "cab's letters"."""


@dataclass(frozen=True)
class Word:
    """A piece of a text.

    Attributes
    ----------
    text : as written, in small letters; "and" for "as well as".
    value : the digits of a number in words, the letters of a word that was spelt out; else the text.
    start, end : its place in the text.
    quoted : it stands in quotation marks, alone.
    compound : what it is only a part of: "self-made", "two million".
    """

    text: str
    kind: Kind
    value: str
    start: int
    end: int
    quoted: bool = False
    compound: str = ""

    @property
    def whole(self) -> str:
        """What a skill is applied to that is applied to this: never a part of what somebody wrote as one word."""
        return self.compound or self.value


def words_of(text: str) -> list[Word]:
    """All pieces but quotation marks."""
    words = []
    compounds = {place: whole for whole in _COMPOUND.finditer(text) for place in range(*whole.span())}
    for found in _PIECE.finditer(text):
        said = _plain(found[0])
        value = said
        kind = found.lastgroup
        quoted = text.endswith(tuple(_OPENING), 0, found.start()) and text.startswith(
            tuple(_CLOSING), found.end()
        )
        if kind == "sign":
            if said in _OPENING + _CLOSING:
                continue
            words.append(Word(said, "sign", said, found.start(), found.end()))
            continue
        if kind == "and":
            said = value = "and"
        elif kind == "spaced":
            said = value = re.sub(r"\band\b|[\W\d_]", "", said)
            quoted = True
        elif kind == "spoken":
            value = str(_spoken_value(said))
        elif kind == "number":
            said = value = said.replace(",", "")
        end = found.end()
        if said.endswith("'s") and said[:-2] not in _SHORT_IS:
            said = value = said[:-2]
            end -= 2
        number = kind in ("spoken", "number")
        whole = compounds.get(found.start())
        apart = not whole or len(whole[0]) <= len(found[0]) or (number and whole["measure"])  # the 5 of "5kg"
        compound = "" if apart or not whole else _plain(whole[0])
        words.append(Word(said, "number" if number else "word", value, found.start(), end, quoted, compound))
    return words


def _plain(said: str) -> str:
    """In small letters, each with its accents as one character, without invisible signs."""
    return unicodedata.normalize("NFC", re.sub(f"[{_UNSEEN}]", "", said)).lower().replace("\u2019", "'")


def _spoken_value(said: str) -> int:
    """The number of a match of _SPOKEN: 112 for "a hundred and twelve"."""
    hundreds, named, rest = said.rpartition("hundred")
    value = 100 * _VALUES.get(hundreds.strip(" -\t\n"), 1) if named else 0
    return value + sum(_VALUES.get(part, 0) for part in re.split(r"[\s-]+", rest))
