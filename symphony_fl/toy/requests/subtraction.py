"""A check of a subtraction. Both readers take the smaller number from the larger, whatever their order."""

from __future__ import annotations

from collections.abc import Sequence

from symphony_fl.requests.interpretation import Clause
from symphony_fl.requests.request import RequestError
from symphony_fl.toy.requests.words import Word, words_of

_REVERSING = frozenset(("from", "off", "of", "than", "before", "ago", "back"))  # between the numbers
_UNORDERED = frozenset(("difference", "between", "apart", "far", "missing"))  # anywhere


def check_subtractions(text: str, clauses: Sequence[Clause]) -> None:
    """Raise RequestError if a step takes its numbers in an order for which the request gives no reason."""
    words = words_of(text)
    for clause in clauses:
        if clause.cards and clause.card.meaning == "subtract":
            question = "".join(one if isinstance(one, str) else "#" for one in clause.question)
            places = [
                [index for index, word in enumerate(words) if word.kind == "number" and word.whole == number]
                for number in question.partition("-")[::2]
            ]
            if all(len(one) == 1 for one in places) and not _is_ordered(words, places[0][0], places[1][0]):
                raise RequestError(
                    f"{text[:200]!r}: seems to have a negative result, which the agents cannot compute; "
                    "otherwise, write it like 42 minus 3"
                )


def _is_ordered(words: Sequence[Word], minuend: int, subtrahend: int) -> bool:
    """Return whether the words allow taking the number at the index `subtrahend` from that at `minuend`."""
    if not _UNORDERED.isdisjoint(word.text for word in words):
        return True
    if minuend < subtrahend:
        return words[subtrahend - 1].text not in ("from", "off")
    return not _REVERSING.isdisjoint(word.text for word in words[subtrahend:minuend])
