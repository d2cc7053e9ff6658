"""The shared state for late joiners: bit-exact, bounded in size, and confirmed by signatures."""

from __future__ import annotations

import numpy as np
import pytest

from symphony_fl.exchange.messages.state_message import (
    SharedState,
    open_vouch,
    read_digest,
    read_state,
    seal_vouch,
)
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.refusals import Bomb, Malformed, Refusal, WrongRun

KEY, RUN = bytes(range(32)), bytes(16)
TOTAL = np.array([0, -1, 1 << 60, -(1 << 50), 7], np.int64)


def test_state_round_trip_and_any_change_alters_the_digest() -> None:
    state = SharedState(9, ((1, "did:key:x", 3),), ((2, 8), (3, 9)), TOTAL)
    digest, head, total = read_digest(state.to_bytes(), TOTAL.size)
    found = read_state(head, total)
    assert digest == state.digest == found.digest and found.total.tolist() == TOTAL.tolist()
    assert (found.round, found.excluded, found.missing) == (state.round, state.excluded, state.missing)
    others = [SharedState(8, state.excluded, state.missing, TOTAL), SharedState(9, (), state.missing, TOTAL)]
    others += [SharedState(9, state.excluded, state.missing, TOTAL + 1)]
    assert len({digest, *(other.digest for other in others)}) == 4


def test_a_total_of_another_size_is_rejected_before_it_is_unpacked() -> None:
    data = SharedState(1, (), (), np.zeros(1 << 20, np.int64)).to_bytes()
    with pytest.raises(Bomb):
        read_digest(data, 5)
    with pytest.raises(Refusal):
        read_digest(b"", 5)
    with pytest.raises(Malformed):
        read_state(b"\x91\x01", bytes(8))


def test_a_confirmation_is_bound_to_its_author_run_and_round() -> None:
    vouch = seal_vouch(KEY, RUN, 7, bytes(32))
    assert open_vouch(vouch, RUN, 7) == (did_from_public_key(public_key_of(KEY)), bytes(32))
    for run, round in ((RUN, 6), (bytes(15) + b"1", 7)):
        with pytest.raises(WrongRun):
            open_vouch(vouch, run, round)
