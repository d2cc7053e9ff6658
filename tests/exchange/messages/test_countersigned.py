"""Countersignatures of late envelopes: at most two, one per key, and unforgeable."""

from __future__ import annotations

import pytest

from symphony_fl import refusals
from symphony_fl.exchange.messages.countersigned import MARK, MOST, countersign, open_countersigned
from symphony_fl.identity.did_key import did_from_public_key, public_key_of

RUN = bytes(16)
KEYS = [bytes([number]) * 32 for number in range(4)]
DIDS = [did_from_public_key(public_key_of(key)) for key in KEYS]
ENVELOPE = b"what an author signed" + bytes(64)


def test_countersignatures_accumulate_up_to_the_limit() -> None:
    data, signed = ENVELOPE, []
    for key, did in zip(KEYS, DIDS, strict=True):
        found = open_countersigned(data, RUN, DIDS)
        assert found.envelope == ENVELOPE and found.by == frozenset(signed)
        assert signed == [] or countersign(data, RUN, KEYS[0]) == data, "a key signs once"
        data = countersign(data, RUN, key)
        signed = [*signed, did][:MOST]


def test_countersignatures_do_not_cover_the_authors_signature() -> None:
    """The author's key can produce several signatures of the same content."""
    data = countersign(ENVELOPE, RUN, KEYS[0])
    assert open_countersigned(data[:-64] + b"1" * 64, RUN, DIDS).by == {DIDS[0]}


@pytest.mark.parametrize(
    ("change", "error"),
    [
        (lambda data: data[:-100], refusals.Truncated),
        (lambda data: MARK, refusals.Truncated),
        (lambda data: MARK + b"\0" + ENVELOPE, refusals.Malformed),
        (lambda data: data.replace(b"what", b"that"), refusals.BadSignature),
        (lambda data: MARK + b"\2" + 2 * data[5:77] + ENVELOPE, refusals.Malformed),
    ],
)
def test_altered_countersignatures_are_rejected(change, error: type[refusals.Refusal]) -> None:
    with pytest.raises(error):
        open_countersigned(change(countersign(ENVELOPE, RUN, KEYS[0])), RUN, DIDS)


def test_strangers_and_signatures_of_other_runs_are_rejected() -> None:
    data = countersign(ENVELOPE, RUN, KEYS[0])
    with pytest.raises(refusals.UnknownSender):
        open_countersigned(data, RUN, DIDS[1:])
    with pytest.raises(refusals.BadSignature):
        open_countersigned(data, bytes([1]) * 16, DIDS)
