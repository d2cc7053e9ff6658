"""A skill receives whole words of the request, never parts of them."""

from __future__ import annotations

import re

import pytest
from hypothesis import given
from hypothesis import strategies as st

from examples import examples
from symphony_fl.requests.clarification import question_about
from symphony_fl.requests.orchestrator import understand
from symphony_fl.requests.readers import interpreter_of
from symphony_fl.requests.request import Request, RequestError
from symphony_fl.toy.requests.words import words_of
from symphony_fl.toy.symbolic import SYMBOLIC

PHRASES = interpreter_of([skill.name for skill in SYMBOLIC], "phrases")


@pytest.mark.parametrize(
    ("text", "whole"),
    [
        ("d\u200bbc\u00ada", ["dbca"]),
        ("cafe\u0301", ["caf\u00e9"]),
        ("ab3cd r2d2 a_b", ["ab3cd", "r2d2", "a_b"]),
        ("_cab_", ["cab"]),
        ("self-made", ["self-made", "-", "self-made"]),
        ("cab's o'brien", ["cab", "o'brien", "o'brien"]),
        ("d.b.c.a", ["dbca"]),
        ("1,000, 7,4,1", ["1000", ",", "7", ",", "4", ",", "1"]),
        ("17.5 + -2.", ["17.5", "+", "-2", "."]),
        ("17 -2", ["17", "-", "2"]),
        ("two million", ["two million", "two million"]),
        ("17 thousand and 2\u00b2", ["17 thousand", "17 thousand", "and", "2\u00b2", "2\u00b2"]),
        ("5kg", ["5", "5kg"]),
        ("twenty-five", ["25"]),
    ],
)
def test_words_are_whole(text: str, whole: list[str]) -> None:
    assert [word.whole for word in words_of(text)] == whole


@pytest.mark.parametrize("text", ["2.5 + 1.5", "-5 + 2", "two thousand plus 1", "reverse self-made"])
def test_an_unacceptable_word_is_asked_about(text: str) -> None:
    asked = question_about(PHRASES.clauses(text))
    assert asked is not None and asked.ambiguity == "generalise"


def check_whole_word(word):
    """The request is rejected, leads to a question, or passes on the whole word."""
    try:
        clauses = PHRASES.clauses(f"reverse {word}")
    except RequestError:
        return
    if question_about(clauses) is None:
        assert [clause.values for clause in clauses] == [(re.sub("[-\u200b]", "", word),)]


JOINED = r"[a-d]{1,3}([-'@\u200b\u0301]?[a-d]{1,3}){0,3}"
IDENTIFIER = r"[a-d][a-d1]{0,2}(_?[a-d1]{1,3}){0,3}"


@examples(200)
@given(st.from_regex(JOINED, fullmatch=True) | st.from_regex(IDENTIFIER, fullmatch=True))
def test_no_letter_is_lost(word: str) -> None:
    check_whole_word(word)


@pytest.mark.xfail(
    strict=True, reason="the toy parser splits words that mix digits or underscores with other signs"
)
@pytest.mark.parametrize("word", ["bc-1", "bc'1", "1_bc", "a_a\u200bbc"])
def test_no_letter_of_a_mixed_word_is_lost(word):
    check_whole_word(word)


def test_half_a_surrogate_pair_is_rejected() -> None:
    with pytest.raises(RequestError, match="answer: contains an unpaired surrogate"):
        understand(PHRASES, Request("reverse"), ["\ud800cab"])
