"""What people write beside a request, and how they misspell it (for `fit_parser.py`)."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path

from phrases import CLOSE, OPEN, Phrases
from spoken import QUESTIONS, REQUESTS, VERBS

_MARKS = re.compile("[\x01-\x04]")


def read_lists(path: Path) -> dict[str, list[str]]:
    """Return the lines under each heading. A heading is one or two words, after an empty line or a list."""
    found: dict[str, list[str]] = {}
    for line in path.read_text(encoding="utf-8").splitlines():
        if re.fullmatch(r"[A-Z]+|[a-z]+ (?:order|thing|how|state|next)", line):
            found[line] = []
        elif line and not line.startswith("#"):
            found[[*found][-1]].append(line)
    return found


class Company:
    """Puts requests into company.

    Parameters
    ----------
    phrases : draws, and has examples of chatter.
    told : lists of `company.txt`.
    """

    def __init__(self, phrases: Phrases, told: Mapping[str, Sequence[str]]) -> None:
        self._phrases = phrases
        self._told = told

    def around(self, text: str, asks: bool) -> str:
        """Add politeness and chatter to a text. `asks` marks a request that the skills can serve."""
        plain = _MARKS.sub("", text)
        if asks and self._phrases.chance(0.25) and plain.strip():
            order = plain.split()[0] in VERBS
            thing = re.match("the |larg|small|high|low|big", plain)
            others = ["hi, ", "hey, ", "please: ", "so, ", "ok, ", "question: ", "hello! ", "quick one: "]
            text = self._phrases.pick(REQUESTS if order else QUESTIONS if thing else others) + text
        if self._phrases.chance(0.1):
            text = f"{self._said('SO')} {text}"
        ending = self._phrases.pick(
            ["", "", "", "", " please", " pls", " for me", " thanks", ", thx", ", thank you"]
        )
        text += ending + self._phrases.pick([".", ".", "?", "!", "", "", "..."])

        def chatter(place: str) -> str:
            if self._phrases.chance(0.7):
                return self._said(place)
            return self._phrases.pick([one for one in self._phrases.examples["chatter"] if "{}" not in one])

        if self._phrases.chance(0.3):
            text = chatter("BEFORE") + self._phrases.pick([". ", ". ", "! ", ", ", ": ", "... ", " "]) + text
        if self._phrases.chance(0.2):
            text += " " + chatter("AFTER") + self._phrases.pick([".", "", "!"])
        return text if self._phrases.chance(0.5) else text[:1].upper() + text[1:]

    def _said(self, place: str) -> str:
        """Draw a remark that comes BEFORE a request, in the same sentence (SO), or AFTER it."""
        return self._phrases.chosen(self._phrases.pick(self._told[place]))

    def misspelt(self, text: str) -> str:
        """With typing errors in words that are no values."""
        if not self._phrases.chance(0.25):
            return text
        pieces = re.split(rf"({OPEN}.*?{CLOSE})", text)
        return "".join(
            piece if number % 2 else re.sub(r"[a-z]{4,}", self._mistyped, piece)
            for number, piece in enumerate(pieces)
        )

    def _mistyped(self, found: re.Match[str]) -> str:
        word = found[0]
        if not self._phrases.chance(0.2):
            return word
        place = int(self._phrases.rng.integers(1, len(word) - 1))
        return self._phrases.pick(
            [
                word[:place] + word[place + 1 :],
                word[:place] + word[place] + word[place:],
                word[:place] + word[place + 1] + word[place] + word[place + 2 :],
            ]
        )
