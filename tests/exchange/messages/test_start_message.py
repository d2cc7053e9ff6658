"""The initial adapter round-trips, and invalid messages are rejected by name."""

from __future__ import annotations

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from symphony_fl import refusals
from symphony_fl.exchange.messages.start_message import open_start, seal_start
from symphony_fl.identity.did_key import did_from_public_key, public_key_of

KEY, OTHER = bytes([1]) * 32, bytes([2]) * 32
DID = did_from_public_key(public_key_of(KEY))
BOUND = b"run, base model, layout"
START = np.array([0.5, -1.25, 3e-8], dtype=np.float32)
SEALED = seal_start(BOUND, KEY, START)


def test_round_trip_is_bit_exact() -> None:
    opened = open_start(SEALED, BOUND, 3, [DID])
    assert opened.dtype == np.float32 and opened.tobytes() == START.tobytes()
    assert len(SEALED) == 8 + 3 * 4 + 64


@pytest.mark.parametrize(
    ("data", "bound", "size", "senders", "refusal"),
    [
        (SEALED, b"another run", 3, [DID], refusals.BadSignature),
        (SEALED, BOUND, 2, [DID], refusals.Oversized),
        (SEALED, BOUND, 4, [DID], refusals.Truncated),
        (SEALED, BOUND, 3, [did_from_public_key(public_key_of(OTHER))], refusals.UnknownSender),
        (seal_start(BOUND, KEY, START * np.float32(np.inf)), BOUND, 3, [DID], refusals.NotFinite),
        (b"", BOUND, 3, [DID], refusals.Truncated),
    ],
)
def test_invalid_messages_are_rejected(
    data: bytes, bound: bytes, size: int, senders: list[str], refusal: type[refusals.Refusal]
) -> None:
    with pytest.raises(refusal):
        open_start(data, bound, size, senders)


@given(st.integers(0, len(SEALED) - 1), st.integers(1, 255))
def test_no_changed_byte_passes(place: int, change: int) -> None:
    data = bytearray(SEALED)
    data[place] ^= change
    with pytest.raises(refusals.Refusal):
        open_start(bytes(data), BOUND, 3, [DID])


@given(st.binary(max_size=200))
def test_arbitrary_bytes_are_rejected(data: bytes) -> None:
    with pytest.raises(refusals.Refusal):
        open_start(data, BOUND, 3, [DID])
