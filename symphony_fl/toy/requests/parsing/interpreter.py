"""What the parser makes of a request becomes clauses, as the skills of a network take them.

The phrases read the request, too. They were made in another way and seldom err as the parser does. So a program that
both come to is preferred to others that are about as likely.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence

import numpy as np

from symphony_fl.requests.clarification import question_about
from symphony_fl.requests.interpretation import Clause, not_offered
from symphony_fl.requests.request import RequestError
from symphony_fl.requests.skill_cards import SkillCard, Takes, question_of
from symphony_fl.requests.task_graph import Part
from symphony_fl.toy.requests.parsing.chains import chained
from symphony_fl.toy.requests.parsing.parser import Parsed, Parser
from symphony_fl.toy.requests.parsing.programs import (
    DIGIT_SKILLS,
    MOST_STEPS,
    SKILLS,
    WORD_SKILLS,
    ParsedStep,
)
from symphony_fl.toy.requests.phrases.decomposition import Decomposer
from symphony_fl.toy.requests.results import results_of
from symphony_fl.toy.requests.subtraction import check_subtractions
from symphony_fl.toy.requests.words import Word, words_of

AGREED = 2.5
"""What the logarithm of a program's likelihood gains where the phrases come to the same."""
_ALPHABET = re.compile(
    r"(?<!\bin )(?<!\bto )(?<!\bby )(?<!\bthe )\babc(?:d(?:e(?:f(?:gh?)?)?)?)?\b(?!.?(?:order|style|way|rule|kind))",
    re.I,
)
"""A word that the parser would take for the alphabet: it knows "in abc order"."""
_LISTING = frozenset(("and", "or", ",", "&"))


class ParsingInterpreter:
    """Understands requests by the parser.

    Parameters
    ----------
    parser : knows how people ask for the skills of the shipped cards.
    phrases : has a say in which program is meant; reads requests for all other skills, and answers to questions.
    """

    name = "model"

    def __init__(self, parser: Parser, phrases: Decomposer) -> None:
        self._parser = parser
        self._phrases = phrases
        cards = phrases.reader.cards
        self._named = {skill: tuple(card for card in cards if card.meaning == skill) for skill in SKILLS}
        self._cards = tuple(card for card in cards if card.meaning in SKILLS)
        self._others = len(self._cards) < len(cards)

    def values(self, takes: Takes, text: str) -> tuple[str, ...]:
        """What an answer to the question "what should I use?" names."""
        return self._phrases.values(takes, text)

    def clauses(self, text: str) -> list[Clause]:
        """In the order in which they are to be done; at the end those that no skill does.

        Raises
        ------
        RequestError
            The text asks for nothing that the network offers, for something that other networks do, or for too many
            steps, or is too long.
        """
        words = words_of(text)
        plain = _ALPHABET.sub(_backwards, text)
        read = words_of(plain)
        parsed = self._parser.parse(read) if read else None
        steps = chained(self._parser, plain, read, self._meant(parsed, read, plain)) if parsed else ()
        if parsed is None or not steps:
            if self._others:
                return self._phrases.clauses(text)
            raise not_offered(text)
        if len(steps) >= MOST_STEPS:  # it may go on where the parser had to stop
            raise RequestError(
                f"the request has {MOST_STEPS} steps or more; "
                f"split it into requests of at most {MOST_STEPS - 1} steps"
            )
        clauses: list[Clause] = []
        for step in steps:
            values = _values(step, words, steps)
            cards = tuple(card for skill in step.skills for card in self._named[skill])
            cards = cards if step.skills else self._fitting(values, clauses)
            if not cards:
                raise not_offered(text)
            clauses.append(Clause(text, cards, values))
        check_subtractions(text, clauses)
        undone = [*_undone(text, words, parsed.undone), *_uncounted(words, steps)]
        return [*clauses, *(Clause(said, ()) for said in undone)]

    def _meant(self, parsed: Parsed, words: Sequence[Word], text: str) -> tuple[ParsedStep, ...]:
        """The likeliest program, the phrases' opinion included."""
        other = self._results_by_phrases(text) if len(parsed.programs) > 1 else None
        if other is None:
            return parsed.programs[0][1]
        return max(parsed.programs, key=lambda one: one[0] + AGREED * (_results(one[1], words) == other))[1]

    def _results_by_phrases(self, text: str) -> Counter[str] | None:
        """What the phrases come to; None where they refuse the request or have to ask what is meant."""
        try:
            clauses = self._phrases.clauses(text)
        except RequestError:
            return None
        question = question_about(clauses)
        if question is not None and question.ambiguity != "generalise":
            return None
        return results_of((clause.card.meaning, clause.values) for clause in clauses if clause.cards)

    def _fitting(self, values: Sequence[Part], before: Sequence[Clause]) -> tuple[SkillCard, ...]:
        """The cards that take a value, where none is named."""
        if values and isinstance(values[0], int):
            takes = before[values[0]].cards[0].takes
            return tuple(card for card in self._cards if (card.takes == "word") == (takes == "word"))
        fitting = tuple(card for card in self._cards if question_of(card, values))
        return fitting or tuple(card for card in self._cards if card.takes == "word") or self._cards


def _backwards(found: re.Match[str]) -> str:
    return found[0][::-1]


def _results(steps: Sequence[ParsedStep], words: Sequence[Word]) -> Counter[str] | None:
    """What a program comes to; None where somebody would have to be asked what is meant."""
    if any(len(step.skills) != 1 or None in step.arguments for step in steps):
        return None
    return results_of((step.skills[0], _values(step, words, steps)) for step in steps)


def _values(step: ParsedStep, words: Sequence[Word], steps: Sequence[ParsedStep]) -> tuple[Part, ...]:
    """What a step is applied to; the smaller number is taken from the larger one, where that is known."""
    found: list[Part] = []
    for argument in step.arguments:
        if isinstance(argument, str):
            found.append(int(argument[1:]))
        elif argument is not None:
            found.append(_value(step, words, argument))
    if step.skills == ("subtract",) and len(found) == 2 and _is_less(found[0], found[1], steps):
        found.reverse()  # "how far is it from 79 to 88"
    return tuple(found)


def _value(step: ParsedStep, words: Sequence[Word], place: int) -> str:
    if step.skills and step.skills[0] in DIGIT_SKILLS:
        return _digits(words, place)
    word = words[place]
    spelt = step.skills and step.skills[0] in WORD_SKILLS and word.text.isalpha()
    if spelt and word.kind == "number":
        return word.compound or word.text  # "reverse ten" is about three letters
    return word.whole


def _is_less(first: Part, second: Part, steps: Sequence[ParsedStep]) -> bool:
    """Whether a number is known to be less than another one: a number that was told, or a digit that a step finds."""
    if not isinstance(second, str) or not second.isdecimal():
        return False
    if isinstance(first, int):
        return steps[first].skills[:1] in (("max",), ("min",)) and int(second) > 9
    return first.isdecimal() and int(first) < int(second)


def _digits(words: Sequence[Word], place: int) -> str:
    """The digits that are listed from here on: the largest of 7, 4 and 1 is that of 741."""
    said = words[place].whole
    if words[place].kind != "number" or len(said) > 1:
        return said
    for word in words[place + 1 :]:
        if word.kind == "number" and len(word.value) == 1:
            said += word.value
        elif word.text not in _LISTING:
            break
    return said


def _undone(text: str, words: Sequence[Word], chances: np.ndarray) -> list[str]:
    """The parts that ask for what no skill does, in the text's own words."""
    found: list[list[int]] = []
    for place in np.flatnonzero(chances > 0.5).tolist():
        if found and place - found[-1][1] <= 2:
            found[-1][1] = place
        else:
            found.append([place, place])
    return [text[words[start].start : words[end].end] for start, end in found if end - start > 1]


def _uncounted(words: Sequence[Word], steps: Sequence[ParsedStep]) -> list[str]:
    """The numbers of a long sum that no step adds or takes away."""
    counted = {argument for step in steps for argument in step.arguments}
    summed = {
        place
        for start in range(len(words) - 2)
        if words[start + 1].text in ("+", "-") and words[start].kind == words[start + 2].kind == "number"
        for place in (start, start + 2)
    }
    return [words[place].text for place in sorted(summed - counted)]
