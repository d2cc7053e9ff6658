"""Validation, deduplication and signatures of feedback records."""

from __future__ import annotations

from dataclasses import replace

import pytest

from symphony_fl.identity.did_key import did_from_public_key, generate_private_key, public_key_of
from symphony_fl.learning.feedback.contents import (
    MAX_TEXT,
    Annotation,
    Demonstration,
    Preference,
    Ranking,
    RecordError,
    Reward,
)
from symphony_fl.learning.feedback.records import Provenance, Record, signed

PAIR = Preference("2+2=", "4", "5", "four it is")


@pytest.mark.parametrize(
    ("make", "said"),
    [
        (lambda: Reward("q", "a", float("nan")), "reward = nan: must be from -1e+06 to 1e+06"),
        (lambda: Reward("q", "a", True), "reward = True: must be a number"),
        (lambda: Reward("", "a", 1.0), "prompt = '': must be text, and not empty"),
        (lambda: Preference("q", "a", "a"), "rejected = 'a': must differ from chosen"),
        (lambda: Preference("q", 1, "a"), "chosen = 1: must be text"),  # type: ignore[arg-type]
        (lambda: Preference("q", "a\ud800", "a"), r"chosen = 'a\\ud800': contains an unpaired surrogate"),
        (
            lambda: Demonstration("q", "x" * (MAX_TEXT + 1)),
            f"completion: has {MAX_TEXT + 1} characters; the limit is",
        ),
        (lambda: Ranking("q", ("a", "b", "a")), "must be two or more different texts"),
        (lambda: Annotation("q", "a", "typo"), "errors = 'typo': must be a list"),  # type: ignore[arg-type]
        (
            lambda: Provenance(role="king"),
            "role = 'king': must be one of requester, reward_provider, expert, judge",
        ),
        (lambda: Provenance(giver="did:key:zabc"), "giver: must be a did:key"),
        (lambda: Provenance(time=-1), "time = -1: must be a Unix timestamp in whole seconds"),
    ],
)
def test_invalid_contents_are_rejected_with_field_and_value(make: object, said: str) -> None:
    with pytest.raises(RecordError, match=said.replace("+", r"\+")):
        make()  # type: ignore[operator]


def test_a_signed_record_verifies_and_no_part_of_it_can_be_changed() -> None:
    key = generate_private_key()
    record = signed(PAIR, key, role="expert", time=7, domain="arithmetic", consent=True)
    assert record.provenance.giver == did_from_public_key(public_key_of(key))
    Record(PAIR, record.provenance, record.signature)  # verifies
    for changed in (
        replace(record.provenance, time=8),
        replace(record.provenance, consent=False),
        replace(record.provenance, giver=did_from_public_key(public_key_of(generate_private_key()))),
        Provenance(),
    ):
        with pytest.raises(RecordError, match="signature"):
            Record(PAIR, changed, record.signature)
    with pytest.raises(RecordError, match="did not sign"):
        Record(replace(PAIR, chosen="5", rejected="4"), record.provenance, record.signature)


def test_two_records_are_the_same_by_content_giver_and_domain() -> None:
    key = generate_private_key()
    first = signed(PAIR, key, role="expert", time=1)
    assert first.digest == signed(PAIR, key, role="judge", time=2).digest
    others = [
        Record(PAIR),
        signed(PAIR, key, role="expert", time=1, domain="x"),
        Record(replace(PAIR, chosen="6")),
    ]
    assert len({record.digest for record in (first, *others)}) == 4
    assert Record(Reward("q", "a", 1)).digest == Record(Reward("q", "a", 1.0)).digest
