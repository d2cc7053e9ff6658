"""An agent's credits to others are capped by the recipe's unit, and take few ledger records."""

from __future__ import annotations

import pytest

from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.identity.endorsements import open_endorsement
from symphony_fl.society.beacons.contract import Terms
from symphony_fl.society.ledger.profiles import OFFERS
from symphony_fl.society.ledger.records import EndorsementRecord, decode
from symphony_fl.society.ledger.standing import Evidence, Outcomes
from symphony_fl.society.offers.settlements import Settlements

KEY = b"k" * 32
AGENT = did_from_public_key(public_key_of(b"a" * 32))


@pytest.mark.parametrize(
    ("unit", "asked", "credited"), [("answers", 1e6, 1.0), ("seconds", 1e6, 2.0), ("none", 1e6, 0.0)]
)
def test_no_more_is_credited_than_the_unit_allows(unit: str, asked: float, credited: float) -> None:
    settled = Settlements(unit)  # type: ignore[arg-type]
    settled.judged(AGENT, Terms(0.9, 1.0, 0.0, 2.0, asked), 1.0)
    settled.judged(AGENT, Terms(0.9, 1.0, 0.0, 2.0, asked), 0.0)  # a wrong answer earns nothing
    assert settled.evidence("me") == (
        [Evidence("me", AGENT, OFFERS, Outcomes(credited, 2 * credited))] if credited else []
    )


def test_a_thousand_answers_take_few_records_and_survive_a_restart() -> None:
    settled, records = Settlements("answers"), []
    for number in range(1000):
        settled.judged(AGENT, Terms(0.9, 1.0, 0.0, 2.0, 1.0), float(number % 4 > 0))
        records += settled.records(KEY, 1.0)
        again = Settlements("answers")
        again.load_state(settled.state())
        settled = again
    assert len(records) < 70
    last = decode(records[-1])
    assert isinstance(last, EndorsementRecord)
    measured = open_endorsement(last.statement).measured
    assert measured.count > 900 and measured.score == pytest.approx(0.75, abs=0.01)
