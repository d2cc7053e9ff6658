"""Bids, awards and answers: what two agents sign, corrupt in every way."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st
from mutations import KINDS, announce_huge, damage

from examples import examples
from symphony_fl import refusals
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.identity.signatures import seal_statement
from symphony_fl.refusals import Refusal
from symphony_fl.society.beacons import contract
from symphony_fl.society.beacons.contract import Terms

ASKER, PROVIDER = bytes([1]) * 32, bytes([2]) * 32
DIGEST = bytes(range(16))
TERMS = Terms(0.5, 1.0, 0.25, 2.0, 3.0)
BID = contract.seal_bid(PROVIDER, DIGEST, TERMS)
AWARD = contract.seal_award(ASKER, contract.open_bid(BID), b"1 + 1")
ANSWER = contract.seal_answer(PROVIDER, contract.digest_of(AWARD), b"2", DIGEST, done=True)
OPEN: dict[bytes, Callable[[bytes], Any]] = {
    BID: contract.open_bid,
    AWARD: contract.open_award,
    ANSWER: contract.open_answer,
}


def test_bid_award_and_answer_refer_to_each_other_by_digest() -> None:
    asker, provider = (did_from_public_key(public_key_of(key)) for key in (ASKER, PROVIDER))
    assert contract.open_bid(BID) == contract.Bid(provider, DIGEST, TERMS)
    award = contract.open_award(AWARD)
    assert (award.author, award.provider, award.beacon, award.payload) == (asker, provider, DIGEST, b"1 + 1")
    answer = contract.open_answer(ANSWER)
    assert (answer.provider, answer.award, answer.payload) == (provider, award.digest, b"2")
    assert (answer.done, answer.adapter) == (True, DIGEST)


@examples(300)
@given(st.sampled_from(sorted(OPEN)), st.integers(0, 2**32), st.integers(0, KINDS))
def test_corrupt_messages_are_rejected(whole: bytes, seed: int, kind: int) -> None:
    rng = np.random.default_rng(seed)
    data = bytearray(whole)
    if kind == KINDS:
        announce_huge(data, int(rng.integers(len(data) - 5)), rng)
    else:
        damage(data, kind, rng, sorted(OPEN))
    if bytes(data) != whole:
        with pytest.raises(Refusal):
            OPEN[whole](bytes(data))


@pytest.mark.parametrize("place", range(5))
@pytest.mark.parametrize("value", [-0.1, float("nan"), float("inf"), 1, "1", None])
def test_terms_out_of_range_are_rejected(place: int, value: Any) -> None:
    terms = [0.5, 1.0, 0.25, 2.0, 3.0]
    terms[place] = value
    with pytest.raises(refusals.Malformed):
        contract.open_bid(seal_statement(contract._BID, PROVIDER, [1, DIGEST, *terms]))
    with pytest.raises(ValueError, match="must be a float from 0 to"):
        Terms(*terms)


def test_oversized_payloads_are_not_sealed() -> None:
    long = bytes(contract.PAYLOAD_LIMIT + 1)
    with pytest.raises(ValueError, match="must be at most"):
        contract.seal_award(ASKER, contract.open_bid(BID), long)
    whole = contract.seal_award(ASKER, contract.open_bid(BID), long[1:])
    assert contract.open_award(whole).payload == long[1:]
