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


@examples(200)
@given(st.from_regex(r"[a-d1]{1,3}([-'_@\u200b\u0301]?[a-d1]{1,3}){0,3}", fullmatch=True))
def test_no_letter_is_lost(word: str) -> None:
    (clause,) = PHRASES.clauses(f"reverse {word}")
    if clause.question:
        assert clause.values == (re.sub("[-\u200b]", "", word),)


def test_half_a_surrogate_pair_is_rejected() -> None:
    with pytest.raises(RequestError, match="answer: contains an unpaired surrogate"):
        understand(PHRASES, Request("reverse"), ["\ud800cab"])
