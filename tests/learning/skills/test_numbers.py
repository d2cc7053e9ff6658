"""Parsing the number that an answer states, in many notations."""

from __future__ import annotations

from fractions import Fraction

import pytest
from hypothesis import given
from hypothesis import strategies as st

from symphony_fl.learning.skills.numbers import read_lone_number, read_number

FIVE = (
    "5",
    "5.",
    "5.00",
    "+5",
    "05",
    "$5",
    "$5.00",
    "€5",
    "5€",
    "US$5",
    "$ 5",
    "5%",
    "5 %",
    "5 apples",
    "5km",
    "5 kg.",
    "5 m2",
    "**5**",
    "__5__",
    "`5`",
    r"\boxed{5}",
    r"\boxed{\$5}",
    r"5\%",
    "$5$",
    "$$5$$",
    r"\(5\)",
    r"5\text{ apples}",
    "(5)",
    "= 5",
    ": 5",
    "5 (or 3 + 2)",
    "5 dollars a day",
    "10/2",
    r"\frac{10}{2}",
    "0.5e1",
)

OTHER = {
    "-5": -5,
    "-$5": -5,
    "$-5": -5,
    "−5": -5,
    "- 5": -5,
    "**-5**": -5,
    "5/6": Fraction(5, 6),
    r"\frac{5}{6}": Fraction(5, 6),
    "2e3": 2000,
    "2E3": 2000,
    "5k": 5000,
    "$5K": 5000,
    "5 thousand": 5000,
    "1.5 million": 1_500_000,
    "2M": 2_000_000,
    "1,200": 1200,
    "1{,}200": 1200,
    r"1\,200": 1200,
    "$1,234.50": Fraction(2469, 2),
    ".5": Fraction(1, 2),
}

NONE = (
    "",
    "five",
    "x5",
    "5 or 6",
    "5, 6",
    "5 6",
    "5-6",
    "5 + 6",
    "3 * 4 = 12",
    "5 ÷ 6",
    "5^2",
    "5**2",
    "5²",
    "5½",
    "5:30",
    "5 1/2",
    "5 dollars and 20 cents",
    "1.2.3",
    "5/0",
    "--5",
    "-$-5",
    "2e999999999",
    "2e-99",
    "5" * 300,
    "٥",
    "#### 5",
)


@pytest.mark.parametrize("text", FIVE)
def test_notations_of_five(text: str) -> None:
    assert read_number(text) == 5


@pytest.mark.parametrize("text", OTHER)
def test_another_number(text: str) -> None:
    assert read_number(text) == OTHER[text]


@pytest.mark.parametrize("text", NONE)
def test_no_number(text: str) -> None:
    assert read_number(text) is None


def test_a_lone_number_has_no_unit() -> None:
    assert read_lone_number("**$5.00**") == read_lone_number("5 %.") == 5
    assert read_lone_number("5 apples") is None


@given(st.decimals(allow_nan=False, allow_infinity=False, places=3, min_value=-(10**12), max_value=10**12))
def test_any_number_is_read_back(number: object) -> None:
    assert read_number(f"{number:,}") == read_number(f"**${number}**") == Fraction(str(number))


@given(st.text() | st.text(r"0123456789.,/eEkM+-$%*(){}\\ frac", max_size=40))
def test_any_text_is_read_or_not(text: str) -> None:
    found = read_number(text)
    assert found is None or abs(found) < 10**240
