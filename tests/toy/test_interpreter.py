"""Interpretation of the parser's candidate programs, with a stub parser that needs no download."""

from __future__ import annotations

from collections.abc import Sequence
from typing import cast

import numpy as np
import pytest

from symphony_fl.requests.interpretation import graph_of
from symphony_fl.requests.request import RequestError
from symphony_fl.requests.skill_cards import cards_of
from symphony_fl.toy.requests.parsing.interpreter import ParsingInterpreter
from symphony_fl.toy.requests.parsing.parser import Parsed, Parser
from symphony_fl.toy.requests.parsing.programs import ParsedStep
from symphony_fl.toy.requests.phrases.decomposition import Decomposer
from symphony_fl.toy.requests.readers import PARSER
from symphony_fl.toy.requests.words import Word
from symphony_fl.toy.symbolic import SYMBOLIC

Steps = tuple[ParsedStep, ...]


class Likely:
    """A parser that finds these programs likely, whatever it reads."""

    def __init__(self, *programs: tuple[float, Steps]) -> None:
        self._programs = programs

    def parse(self, words: Sequence[Word]) -> Parsed:
        return Parsed(self._programs, np.zeros(len(words)))


def read(text: str, *programs: tuple[float, Steps]) -> list[tuple[str, tuple[str | int, ...]]]:
    """The steps that become of a request."""
    phrases = cast(Decomposer, PARSER.build(cards_of([skill.name for skill in SYMBOLIC]), "phrases"))
    interpreter = ParsingInterpreter(cast(Parser, Likely(*programs)), phrases)
    return [(step.skill, step.question) for step in graph_of(interpreter.clauses(text)).steps]


@pytest.mark.parametrize(("behind", "phrases_decide"), [(2.0, True), (3.0, False)])
def test_phrases_decide_between_programs_that_are_about_as_likely(
    behind: float, phrases_decide: bool
) -> None:
    one_word = (ParsedStep(("reverse",), (7,)), ParsedStep(("sort",), ("#0",)))
    two_words = (ParsedStep(("reverse",), (1,)), ParsedStep(("sort",), (7,)))
    found = read("Reverse lamb and sort the letters of dock.", (-0.1, one_word), (-0.1 - behind, two_words))
    apart = [("reverse", ("lamb",)), ("sort", ("dock",))]
    assert found == (apart if phrases_decide else [("reverse", ("dock",)), ("sort", (0,))])


def test_a_number_in_letters_can_be_a_word() -> None:
    assert read("reverse ten", (0.0, (ParsedStep(("reverse",), (1,)),))) == [("reverse", ("ten",))]


def test_digits_can_be_listed_with_or() -> None:
    text = "The cheapest of 5, 3 or 8 euros"
    assert read(text, (0.0, (ParsedStep(("min",), (3,)),))) == [("min", ("538",))]


def test_no_number_of_a_sum_is_dropped() -> None:
    phrases = cast(Decomposer, PARSER.build(cards_of([skill.name for skill in SYMBOLIC]), "phrases"))
    steps = (ParsedStep(("add",), (0, 2)), ParsedStep(("add",), ("#0", 4)))
    interpreter = ParsingInterpreter(cast(Parser, Likely((0.0, steps))), phrases)
    assert graph_of(interpreter.clauses("17 + 2 + 1")).undone == ()
    assert graph_of(interpreter.clauses("17 + 2 + 1 - 3")).undone == ("3",)


def test_a_truncated_parse_is_rejected() -> None:
    chain = [ParsedStep(("rotate",), (1,)), *(ParsedStep(("rotate",), (f"#{step}",)) for step in range(7))]
    assert len(read("rotate cab 7 times", (0.0, tuple(chain[:7])))) == 7
    with pytest.raises(RequestError, match="8 steps or more; split it into requests of at most 7"):
        read("rotate cab 10 times", (0.0, tuple(chain)))
