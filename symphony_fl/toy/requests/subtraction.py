"""A check of a subtraction. Both readers take the smaller number from the larger, as most requests mean."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from symphony_fl.requests.interpretation import Clause
from symphony_fl.requests.request import RequestError
from symphony_fl.toy.requests.words import words_of

_BEFORE_SUBTRAHEND = frozenset(("minus", "-", "\N{MINUS SIGN}", "less", "away", "subtract", "deduct", "by"))


def check_subtractions(text: str, clauses: Sequence[Clause]) -> None:
    """Raise RequestError if a step would subtract from a number that the request says to take away, or the reverse."""
    words = words_of(text)
    counts = Counter(word.whole for word in words)
    texts = ["", *(word.text for word in words), ""]
    subtrahends = set()
    minuends = set()
    for before, word, after in zip(texts, words, texts[2:], strict=False):
        if word.kind == "number" and counts[word.whole] == 1:
            if before in _BEFORE_SUBTRAHEND:
                subtrahends.add(word.whole)
            elif (
                before == "from"
                and after != "to"
                and any(one.kind == "number" for one in words if one.end < word.start)
            ):
                minuends.add(word.whole)
    for clause in clauses:
        if clause.cards and clause.card.meaning == "subtract":
            first, _, second = "".join(
                one if isinstance(one, str) else "#" for one in clause.question
            ).partition("-")
            if first in subtrahends or second in minuends:
                raise RequestError(f"{text[:200]!r}: has a negative result, which the agents cannot compute")
