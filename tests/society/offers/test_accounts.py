"""Accounts computed by hand, and their resistance to false reports."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from examples import examples
from symphony_fl.society.ledger.profiles import OFFERS
from symphony_fl.society.ledger.standing import Evidence, Outcomes
from symphony_fl.society.offers.accounts import NOTHING, Account, accounts

READER, HONEST, LIARS = "reader", "honest", [f"liar{number}" for number in range(5)]


def _credit(by: str, to: str, units: float) -> Evidence:
    return Evidence(by, to, OFFERS, Outcomes(units, units))


WORDS = st.lists(
    st.builds(
        _credit, st.sampled_from(LIARS), st.sampled_from([*LIARS, HONEST, READER]), st.integers(1, 10**9)
    ),
    max_size=25,
)
"""Whatever liars put into their own ledgers."""


def test_the_rule_by_hand() -> None:
    """a gave the reader 8; it credits 16 to b and c, of which 8 count. The reader did 3 for a, which admits 1."""
    evidence = [
        _credit(READER, "a", 8),
        _credit("a", "b", 12),
        _credit("a", "c", 4),
        _credit("a", READER, 1),
        _credit("a", "a", 99),
        _credit("b", "c", 50),  # the reader got nothing from b
        Evidence("a", "b", "sort", Outcomes(99, 99)),
    ]
    found = accounts(evidence, READER, {"a": 3.0, "d": 2.0})
    assert found == {
        "a": Account(8, 19),
        "b": Account(6, 50),
        "c": Account(2, 0),
        "d": Account(0, 2),
    }
    assert [found[agent].precedence for agent in "abcd"] == [0, 0, 2, 0]


@given(WORDS)
@examples(200)
def test_liars_that_gave_the_reader_nothing_have_no_precedence(words: list[Evidence]) -> None:
    found = accounts([_credit(READER, HONEST, 5), *words], READER, {})
    assert all(found.get(liar, NOTHING).precedence == 0 for liar in LIARS)
    assert found[HONEST].precedence == 5  # and they take nothing from who gave


@given(WORDS, st.integers(0, 20))
@examples(200)
def test_sybils_together_gain_at_most_twice_their_real_credit(words: list[Evidence], earned: int) -> None:
    found = accounts([_credit(READER, LIARS[0], earned), *words], READER, {})
    assert sum(found.get(liar, NOTHING).precedence for liar in LIARS) <= 2 * earned * (1 + 1e-9)


@given(WORDS, st.floats(1, 1e6))
@examples(200)
def test_work_by_the_reader_is_charged_even_if_denied(words: list[Evidence], took: float) -> None:
    found = accounts([_credit(READER, LIARS[0], 10), *words], READER, {LIARS[0]: took})
    assert found[LIARS[0]].precedence <= max(0.0, 10 - took)


def test_an_account_is_never_worse_than_a_new_identity() -> None:
    assert Account(0, 10**9).precedence == NOTHING.precedence == pytest.approx(0)
