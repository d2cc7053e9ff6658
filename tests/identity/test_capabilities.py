"""Capability statements round-trip, invalid ones are rejected by name, and newer ones replace older ones."""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import given
from hypothesis import strategies as st

from symphony_fl import refusal_order, refusals
from symphony_fl.identity import capabilities
from symphony_fl.identity.capabilities import MAX_LIFETIME, Resources, open_capabilities, seal_capabilities
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.identity.endorsements import Measurement, open_endorsement, seal_endorsement
from symphony_fl.identity.signatures import seal_statement

KEYS = [bytes([number + 1]) * 32 for number in range(3)]
DIDS = [did_from_public_key(public_key_of(key)) for key in KEYS]
DIGEST = bytes(range(16))
BIOMEDICAL = Measurement("biomedical_qa", "heldout", 0.9375, 64, DIGEST)  # exact in single precision
CLINICAL = Measurement("clinical_diagnosis", "requests", 0.8125, 16, DIGEST)
MACHINE = Resources("cpu", 4096, DIGEST, DIGEST)
NOW = 1_800_000_000


def _seal(
    counter: int = 1, endorsements: tuple[bytes, ...] = (), skills: tuple[Measurement, ...] = (BIOMEDICAL,)
) -> bytes:
    return seal_capabilities(KEYS[0], counter, NOW, NOW + 3600, MACHINE, skills, endorsements)


def test_statement_round_trip() -> None:
    endorsement = seal_endorsement(KEYS[1], DIDS[0], DIGEST, NOW, CLINICAL)
    statement = open_capabilities(_seal(7, (endorsement,), (BIOMEDICAL, CLINICAL)), NOW)
    assert (statement.issuer, statement.counter, statement.expires) == (DIDS[0], 7, NOW + 3600)
    assert statement.skills == (BIOMEDICAL, CLINICAL) and statement.resources == MACHINE
    assert statement.endorsements == (open_endorsement(endorsement),)
    assert (statement.endorsements[0].endorser, statement.endorsements[0].measured) == (DIDS[1], CLINICAL)


def test_the_interval_matches_published_wilson_values() -> None:
    """Newcombe (1998), table I: 81 of 263 gives 0.2553 to 0.3662; 0 of 20 gives 0 to 0.1611."""
    low, high = Measurement("a", "heldout", 81 / 263, 263, DIGEST).interval
    assert (round(low, 4), round(high, 4)) == (0.2553, 0.3662)
    low, high = Measurement("a", "heldout", 0.0, 20, DIGEST).interval
    assert (round(low, 4), round(high, 4)) == (0.0, 0.1611)


def test_a_newer_statement_replaces_the_old() -> None:
    known = open_capabilities(_seal(2), NOW)
    assert open_capabilities(_seal(2), NOW, known) == known
    assert open_capabilities(_seal(3, skills=()), NOW, known).skills == ()
    with pytest.raises(refusals.Replayed):
        open_capabilities(_seal(1), NOW, known)
    with pytest.raises(refusals.Equivocation):
        open_capabilities(_seal(2, skills=(CLINICAL,)), NOW, known)


def test_expired_future_and_overlong_statements_are_rejected() -> None:
    with pytest.raises(refusals.Expired):
        open_capabilities(_seal(), NOW + 3600)
    with pytest.raises(refusals.FromTheFuture):
        open_capabilities(_seal(), NOW - 3600)
    with pytest.raises(ValueError, match="expires"):
        seal_capabilities(KEYS[0], 1, NOW, NOW + MAX_LIFETIME + 1, MACHINE, ())


def test_endorsements_must_be_about_the_issuer_and_by_another_agent() -> None:
    of_another = seal_endorsement(KEYS[1], DIDS[2], DIGEST, NOW, CLINICAL)
    by_itself = seal_endorsement(KEYS[0], DIDS[0], DIGEST, NOW, CLINICAL)
    good = seal_endorsement(KEYS[1], DIDS[0], DIGEST, NOW, CLINICAL)
    for endorsements in ((of_another,), (by_itself,), (good, good), (good[:-1] + b"\0",)):
        with pytest.raises(ValueError, match="endorsement"):
            _seal(1, endorsements)


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("skill", "two words"),
        ("skill", ""),
        ("kind", "hearsay"),
        ("score", 1.5),
        ("score", float("nan")),
        ("score", 1),
        ("count", 0),
        ("count", True),
        ("digest", b"short"),
    ],
)
def test_a_measurement_out_of_range_names_its_field(field: str, value: object) -> None:
    fields = {"skill": "a", "kind": "heldout", "score": 0.5, "count": 1, "digest": DIGEST} | {field: value}
    with pytest.raises(ValueError, match=field):
        Measurement(**fields)  # type: ignore[arg-type]


def test_no_changed_byte_passes() -> None:
    data = _seal(1, (seal_endorsement(KEYS[1], DIDS[0], DIGEST, NOW, CLINICAL),))
    outcomes: Counter[str] = Counter()

    @given(st.integers(0, len(data) - 1), st.integers(1, 255), st.integers(0, 3))
    def change(place: int, by: int, cut: int) -> None:
        changed = bytearray(data)
        changed[place] ^= by
        with pytest.raises(refusal_order.CAPABILITY_REFUSALS) as caught:
            open_capabilities(bytes(changed[: len(data) - cut]), NOW)
        outcomes[type(caught.value).__name__] += 1

    change()
    assert outcomes["BadSignature"]


@given(
    st.recursive(
        st.none() | st.integers() | st.binary(max_size=40) | st.text(max_size=9), st.lists, max_leaves=12
    )
)
def test_signed_garbage_is_rejected_by_name(value: object) -> None:
    """Anyone can generate a key, so the signature is valid while the fields are arbitrary."""
    fields = [1, 1, NOW, NOW + 60, value, value, value]
    try:
        data = seal_statement(capabilities._DOMAIN, KEYS[0], fields)
    except OverflowError:  # an integer that msgpack cannot write
        return
    with pytest.raises(refusal_order.CAPABILITY_REFUSALS):
        open_capabilities(data, NOW)
