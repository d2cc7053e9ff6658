"""What a text asks for: which skills, applied to what (capability matching, section 5.4.2).

The segmenter knows the skills of the shipped cards. What it makes nothing of is compared with the phrases of all other
cards, so a skill that somebody adds is found by how people ask for it, or by its name.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from itertools import pairwise

import numpy as np

from symphony_fl.requests.skill_cards import SkillCard, Takes, question_of
from symphony_fl.society.matching import FITS, Encoder
from symphony_fl.toy.requests.phrases.segmentation import (
    AGAIN,
    CHATTER,
    LIKELY,
    OTHER,
    POSSIBLE,
    names_only,
    refers_to_result,
    shipped_segmenter,
)
from symphony_fl.toy.requests.words import Word, words_of

_ORIGINAL = re.compile(
    r"\b(?:original|unchanged|starting|initial)\b|\b(?:same|first) (?:word|number|digits|one|string|name)\b"
    r"|\b(?:word|name) itself\b|\bas it was\b|\bgave you\b"
)
_THE_WORD = re.compile(r"\b(?:the (?:word|string|name|number) )+(?=\S)")
_BOTH = re.compile(r"\b(?:both|(?:each|all) of them|each (?:result|one|word))\b")
_TWICE = re.compile(r"\b(?:twice|(?:two|2|#) times)(?: in a row| please)*\W*$")
_TAKEN_FROM = re.compile(
    r"\bfrom (?:the )?(?:number )?#|# (?:minus|less(?! than)|-(?= |$)|take away|reduced by)"
)
_JOINS = frozenset(("and", ",", "&", "or", ".", ";"))
_OR = "or"
_FILLERS = frozenset("also the word words name then letters of".split())
_NO_VALUES = frozenset(
    "first second third fourth fifth last again everything however more once n has been is was were be".split()
)
_TAKES: tuple[Takes, ...] = ("word", "digits", "numbers")
JOINED = {"and": 0.0015, "&": 0.0015, ",": 0.3, "or": 0.3}
"""From which chance on a word is an argument, too, if one of these joins it to another."""


@dataclass(frozen=True)
class Operation:
    """A part of a text that asks for a skill.

    Attributes
    ----------
    start, end : its words, end exclusive.
    cards : of the skill; several where each of them may be meant.
    values : what the text says that it is applied to, as written.
    refers : it names a result, too: "it", "the answer".
    original : it names what was told before: "the original word".
    both : it names several results.
    twice : it is to be done a second time, to its result.
    from_value : a result is taken from its number, not the other way round: "subtract it from 20".
    """

    start: int
    end: int
    cards: tuple[SkillCard, ...]
    values: tuple[str, ...]
    refers: bool = False
    original: bool = False
    both: bool = False
    twice: bool = False
    from_value: bool = False


@dataclass(frozen=True)
class Reading:
    """A text and what it asks for.

    Attributes
    ----------
    told : what stands ready beside the operations, by what skills take: "take dbca".
    undone : parts that ask for what no skill does.
    refused : one that asks for a skill that this network does not offer; empty if there is none.
    """

    text: str
    words: tuple[Word, ...] = ()
    operations: tuple[Operation, ...] = ()
    told: Mapping[Takes, tuple[str, ...]] = field(default_factory=dict)
    undone: tuple[str, ...] = ()
    refused: str = ""

    def said(self, start: int, end: int) -> str:
        """The text of these words."""
        return self.text[self.words[start].start : self.words[end - 1].end]


class Reader:
    """Reads texts.

    Parameters
    ----------
    cards : of the skills that the network has; at least one.
    encoder : compares texts with phrases of cards that the segmenter does not know.
    """

    def __init__(self, cards: Sequence[SkillCard], encoder: Encoder) -> None:
        self.cards = tuple(cards)
        self._segmenter = shipped_segmenter()
        self._encoder = encoder
        known = {part for label in self._segmenter.labels for part in label.split("|")}
        self._named = {
            name: tuple(card for card in cards if card.meaning == name)
            for name in known - {AGAIN, CHATTER, OTHER}
        }
        self._phrases = [
            (encoder.encode(phrase.replace("{}", " ")), card)
            for card in cards
            if card.meaning not in known
            for phrase in card.phrases
        ]

    def read(self, text: str) -> Reading:
        """What a text asks for; no operations where that is nothing that the network offers."""
        reading = self._read(text)
        if reading.operations or (shorter := _THE_WORD.sub("", text)) == text:
            return reading
        again = self._read(shorter)  # "flip the word cab" is "flip cab"
        return again if again.operations else reading

    def _read(self, text: str) -> Reading:
        words = tuple(words_of(text))
        if not words:
            return Reading(text)
        chances = self._segmenter.arguments(words)
        chances[items := _list_numbers(words)] = 0.0
        if len(words) > 2 and words[1].text == ":" and chances[0] > POSSIBLE:
            chances[0] = 1.0  # "dbca: sort, then reverse"
        found: list[tuple[tuple[SkillCard, ...], range]] = []
        around: list[range] = []
        undone = []
        refused = ""
        for start, end, label in self._segmenter.steps(words, chances, items):
            cards = tuple(card for name in label.split("|") for card in self._named.get(name, ()))
            said = text[words[start].start : words[end - 1].end]
            if label == AGAIN and found:
                cards = found[-1][0]
            elif not cards and label != CHATTER:
                cards = self._compared(said)
            if label == AGAIN and not cards:
                cards = self._fitting(words, chances)  # "the same as last time": its author has to say what
            elif found and cards and _OR in (words[start].text, words[start - 1].text):
                before, places = found.pop()  # "sort or reverse it": one of them is meant
                cards = tuple(dict.fromkeys((*before, *cards)))
                start = places.start
            if cards:
                found.append((cards, range(start, end)))
                continue
            if label == OTHER:
                undone.append(said)
                continue
            around.append(range(start, end))
            if label not in (CHATTER, AGAIN):
                refused = refused or said
        only = None if found else names_only(words)
        if only and (undone or chances.max() > LIKELY["word"]):  # "dbca": its author has to say what to do
            cards = tuple(card for card in self.cards if question_of(card, (only.whole,)))
            found, undone = ([(cards, range(len(words)))], []) if cards else ([], undone)
        if not found and (cards := self._compared(text)):
            found = [(cards, range(len(words)))]
            refused = ""
            undone = []
        told = {takes: _told(takes, words, chances, around, found) for takes in _TAKES}
        operations = tuple(
            _operation(cards, text, words, chances, places, LIKELY["word"] if told["word"] else least)
            for (cards, places), least in zip(found, (POSSIBLE, *[2 * POSSIBLE] * len(found)), strict=False)
        )  # later ones can use a result
        return Reading(text, words, operations, told, tuple(undone), refused)

    def values(self, takes: Takes, text: str) -> tuple[str, ...]:
        """What an answer to the question "what should I use?" names."""
        words = words_of(text)
        chances = self._segmenter.arguments(words) if words else np.zeros(0)
        found = _values(takes, words, chances, range(len(words)), POSSIBLE)
        return found[: 2 if takes == "numbers" else 1] or (text.strip().lower(),)

    def _fitting(self, words: Sequence[Word], chances: np.ndarray) -> tuple[SkillCard, ...]:
        """All cards that take what a text names: words or numbers."""
        named = {word.kind for word, chance in zip(words, chances, strict=True) if chance > LIKELY[word.kind]}
        fitting = [card for card in self.cards if (card.takes == "word") == ("number" not in named)]
        return tuple(fitting) or self.cards

    def _compared(self, text: str) -> tuple[SkillCard, ...]:
        """The card with the most similar phrase, where one is similar."""
        vector = self._encoder.encode(text)
        similar = [(float(phrase @ vector), card) for phrase, card in self._phrases]
        best = max(similar, key=lambda one: one[0], default=None)
        return (best[1],) if best and best[0] >= FITS else ()


def _told(
    takes: Takes,
    words: Sequence[Word],
    chances: np.ndarray,
    around: Sequence[range],
    found: Sequence[tuple[tuple[SkillCard, ...], range]],
) -> tuple[str, ...]:
    """What stands ready: the last that was told before the first step, or else the first after it."""
    if takes == "numbers":
        return _values(takes, words, chances, [i for places in around for i in places], LIKELY["word"])
    first = found[0][1].start if found else len(words)
    before = [places for places in around if places.start < first]
    told = (
        _values(takes, words, chances, places, LIKELY["word"])
        for places in (*reversed(before), *around[len(before) :])
    )
    return next(filter(None, told), ())


def _is_one_of_several(words: Sequence[Word], places: Sequence[int]) -> bool:
    """As the second part of "one reversed, one sorted" says."""
    said = [words[i].text for i in places if words[i].kind != "sign" and words[i].text not in ("and", "the")]
    return len(said) > 1 and said[0] in ("one", "other", "another")


def _operation(
    cards: tuple[SkillCard, ...],
    text: str,
    words: Sequence[Word],
    chances: np.ndarray,
    places: range,
    least: float,
) -> Operation:
    start = places.start
    end = places.stop
    takes = cards[0].takes
    if takes == "text":
        return Operation(start, end, cards, (text[words[start].start : words[end - 1].end],))
    said = " ".join("#" if words[i].kind == "number" else words[i].text for i in places)
    return Operation(
        start,
        end,
        cards,
        _values(takes, words, chances, places, least, cards),
        refers=refers_to_result(words, places),
        original=bool(_ORIGINAL.search(said)) or _is_one_of_several(words, places),
        both=bool(_BOTH.search(said)),
        twice=takes == "word" and cards[0].meaning != "duplicate" and bool(_TWICE.search(said)),
        from_value=bool(_TAKEN_FROM.search(said)),
    )


def _values(
    takes: Takes,
    words: Sequence[Word],
    chances: np.ndarray,
    places: Sequence[int],
    least: float,
    cards: Sequence[SkillCard] = (),
) -> tuple[str, ...]:
    """What a skill is applied to: two numbers, or things of the right kind, one after the other, if there are such.

    `least` is the chance from which on a word that one of the cards takes is meant where no other is likely.
    """
    refers = refers_to_result(words, places)
    letters = [
        i for i in places if words[i].kind == "word" and (words[i].quoted or words[i].text not in _NO_VALUES)
    ]
    numbers = [i for i in places if words[i].kind == "number"]
    if takes == "numbers":
        best_two = sorted(sorted(numbers, key=lambda i: -chances[i])[:2])
        return tuple(
            words[i].whole for i in best_two if chances[i] > POSSIBLE and not _counts_results(words, i)
        )
    if takes == "digits" and (digits := _digits(words, chances, numbers)):
        return digits
    numbers = [i for i in numbers if words[i].text != "one"]  # "the smallest one"
    wanted, others = (letters, numbers) if takes == "word" else (numbers, letters)
    likely, least, strange = (0.3, 1.0, 1.0) if refers else (LIKELY["word"], least, 0.8)
    taken = {i for i in wanted if not cards or any(question_of(card, (words[i].whole,)) for card in cards)}
    for some, chance in ((wanted, likely), (sorted(taken), least), (others, strange)):
        best = max(
            some,
            key=lambda i: (words[i].quoted, chances[i] > chance and i in taken, chances[i]),
            default=None,
        )
        if best is not None and chances[best] > chance:
            return tuple(words[i].whole for i in _listed(words, chances, some, best))
    return ()


def _listed(words: Sequence[Word], chances: np.ndarray, places: Sequence[int], best: int) -> list[int]:
    """The best one and those that an "and" or a comma joins to it: "cat and dog"."""
    found = [best]
    for place in sorted(places, key=lambda i: abs(i - best)):
        near = min(found, key=lambda i: abs(i - place))
        between = {word.text for word in words[min(near, place) + 1 : max(near, place)]}
        near_enough = between <= _JOINS | _FILLERS
        least = min((JOINED.get(word, 0.9) if near_enough else 0.9 for word in between & _JOINS), default=1.0)
        if words[best].quoted and not words[place].quoted:
            least = max(least, LIKELY["word"])
        if place not in found and chances[place] > least:
            found.append(place)
    return sorted(found)


def _digits(words: Sequence[Word], chances: np.ndarray, numbers: Sequence[int]) -> tuple[str, ...]:
    """A number, or several; digits as one: the largest of 7, 4 and 1 is that of 741."""
    found: list[int] = []
    for place in numbers:
        listed = (
            found and place <= found[-1] + 3 and len(words[place].value) == len(words[found[-1]].value) == 1
        )
        if chances[place] > LIKELY["number"] or listed:
            found.append(place)
    long = [place for place in found if len(words[place].value) > 1]
    found = long or found  # "there are four numbers on my lock, 4926"
    values = tuple(words[place].whole for place in found)
    return values if all(len(value) > 1 for value in values) else ("".join(values),)


def _list_numbers(words: Sequence[Word]) -> list[int]:
    """Where "1." and "2)" begin the items of a list."""
    found: list[int] = []
    for place, (word, following) in enumerate(pairwise(words)):
        if word.text == str(len(found) + 1) and following.text in (".", ")", ":"):
            found.append(place)
    return found if len(found) > 1 else []


def _counts_results(words: Sequence[Word], place: int) -> bool:
    """Whether a number is that of "add the two"."""
    return words[place].text == "two" and place > 0 and words[place - 1].text in ("the", "those", "these")
