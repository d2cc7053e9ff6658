"""The evidence that counts towards standing, and its resistance to Sybil attacks."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from symphony_fl.society.ledger.standing import Evidence, Outcomes, counted, standing

TOPIC = "biomedical_qa"


def _told(checker: str, subject: str, successes: float, count: float, topic: str = TOPIC) -> Evidence:
    return Evidence(checker, subject, topic, Outcomes(successes, count))


def test_the_rule_by_hand() -> None:
    """The reader saw 8 of 10 successes from a. So a counts for 8 of the 16 outcomes that it reports: half of each."""
    evidence = [
        _told("reader", "a", 8, 10),
        _told("a", "b", 10, 12),
        _told("a", "c", 0, 4),
        _told("a", "a", 99, 99),  # of itself
        _told("a", "b", 99, 99, "sort"),  # where the reader has not tried it
        _told("b", "c", 50, 50),  # hearsay about hearsay
    ]
    found = counted(evidence, ["reader"])
    assert found == {
        ("a", TOPIC): Outcomes(8, 10),
        ("b", TOPIC): Outcomes(5, 6),
        ("c", TOPIC): Outcomes(0, 2),
    }
    assert standing(found["a", TOPIC]) == pytest.approx(0.4902, abs=1e-4)  # Wilson, 8 of 10: 0.4902 to 0.9433
    assert standing(Outcomes(0, 0)) == 0


SYBILS = [f"sybil{number}" for number in range(6)]
VOUCHING = st.lists(
    st.tuples(st.sampled_from(SYBILS), st.sampled_from([*SYBILS, "honest"]), st.integers(1, 10**9)),
    max_size=30,
)


@given(VOUCHING)
def test_sybils_that_no_one_tried_gain_nothing(vouching: list[tuple[str, str, int]]) -> None:
    known = [_told("reader", "honest", 9, 10), _told("honest", "other", 5, 5)]
    vouched = [_told(one, other, count, count) for one, other, count in vouching]
    assert counted(known + vouched, ["reader"]) == counted(known, ["reader"])


@given(VOUCHING, st.integers(0, 20))
def test_a_known_agent_lends_no_more_evidence_than_it_has(
    vouching: list[tuple[str, str, int]], earned: int
) -> None:
    """This holds for any number of identities and any size of endorsement."""
    known = [_told("reader", SYBILS[0], earned, 20)]
    vouched = [_told(one, other, count, count) for one, other, count in vouching]
    before, after = counted(known, ["reader"]), counted(known + vouched, ["reader"])
    gained = sum(got.count for got in after.values()) - sum(got.count for got in before.values())
    assert gained <= earned * (1 + 1e-9)
    assert after[SYBILS[0], TOPIC] == before[SYBILS[0], TOPIC]  # and nothing for itself
