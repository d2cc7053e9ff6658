"""Records round-trip, and nothing else parses as a record."""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from symphony_fl.identity.canonical import pack
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.refusals import Refusal
from symphony_fl.society.ledger.records import (
    CapabilityRecord,
    Contribution,
    EndorsementRecord,
    Record,
    RoleRecord,
    RotationRecord,
    decode,
    encode,
    is_rotation,
)

DID = did_from_public_key(public_key_of(bytes([1]) * 32))
DIGEST = bytes(range(16))
RECORDS: list[Record] = [
    Contribution(DIGEST, 3, 17_000, DIGEST, (("sort", 0.5, 64),), ((bytes(8), 2), (bytes(8), 3))),
    Contribution(DIGEST, 0, 0, DIGEST, (), ()),
    CapabilityRecord(b"signed"),
    EndorsementRecord(b"signed"),
    RoleRecord(DID, "reward", True),
    RotationRecord(bytes(196)),
]


@pytest.mark.parametrize("record", RECORDS, ids=lambda record: type(record).__name__)
def test_record_round_trip(record: Record) -> None:
    assert decode(encode(record)) == record
    assert is_rotation(encode(record)) == isinstance(record, RotationRecord)


VALUES = st.recursive(
    st.sampled_from([DIGEST, "sort", 0.5, 64, True, bytes(8), "core", public_key_of(bytes([1]) * 32)])
    | st.none() | st.integers(-9, 2**63) | st.binary(max_size=9),
    lambda inner: st.lists(inner, max_size=3),
    max_leaves=6,
)  # fmt: skip


def test_arbitrary_records_parse_canonically_or_are_rejected() -> None:
    outcomes: Counter[str] = Counter()
    kinds = st.sampled_from(["contribution", "capabilities", "endorsement", "role", "rotation", "other"])

    @given(kinds, st.lists(VALUES, max_size=7))
    def read(kind: str, fields: list[object]) -> None:
        data = pack([1, kind, *fields])
        try:
            assert encode(decode(data)) == data
        except Refusal as error:
            outcomes[error.name] += 1

    read()
    assert outcomes["malformed"]
