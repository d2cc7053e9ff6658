"""The wire format of beacons, and every reason to reject one."""

from __future__ import annotations

import hashlib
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
from symphony_fl.society.beacons.beacon import (
    _DOMAIN,
    CLOCK_SKEW,
    LIFETIME,
    Hop,
    check_hop,
    open_beacon,
    pack_beacon,
    seal_beacon,
    unpack_beacon,
)
from symphony_fl.society.beacons.beacon_log import AUTHOR_BURST, BAN, BeaconLog
from symphony_fl.society.refusals import Banned, TooFast, WrongHops
from symphony_fl.society.requirements import Requirements

KEY, OTHER = bytes([1]) * 32, bytes([2]) * 32
AUTHOR = did_from_public_key(public_key_of(KEY))
NOW = 1_000_000.0
NUMBER = round(NOW * 1000)
WANTED = Requirements(("add",), "request", 1, "ngrams-256", b"\x01\xff")


def beacon(number: int = NUMBER, scope: int = 3, key: bytes = KEY, skill: str = "add") -> tuple[Hop, bytes]:
    """Return a hop and a statement as the author's neighbour receives them."""
    sealed, hop = seal_beacon(key, number, number, number / 1000 + 60, scope, Requirements((skill,)))
    return hop, sealed.data


def log() -> BeaconLog:
    return BeaconLog({AUTHOR}.__contains__)


def test_beacon_round_trip() -> None:
    sealed, hop = seal_beacon(KEY, NUMBER, NUMBER - 5, NOW + 60, 3, WANTED, ["127.0.0.1:1"])
    assert unpack_beacon(pack_beacon(hop, sealed.data)) == (hop, sealed.data)
    assert open_beacon(sealed.data) == sealed
    assert (sealed.author, sealed.requirements, sealed.deadline) == (AUTHOR, WANTED, NOW + 60)


def test_the_hops_are_the_hash_chain_that_the_author_signed() -> None:
    sealed, first = seal_beacon(KEY, NUMBER, NUMBER, NOW + 60, 2, WANTED)
    second = Hop(2, hashlib.sha256(first.proof).digest()[:16])
    assert first.next() == second
    assert sealed.anchor == second.proof
    check_hop(sealed, first)
    check_hop(sealed, second)
    for lie in (second.next(), Hop(1, second.proof), Hop(0, first.proof), Hop(2, first.proof)):
        with pytest.raises(WrongHops):
            check_hop(sealed, lie)


FIELDS: dict[str, Any] = {
    "version": 1,
    "number": NUMBER,
    "request": NUMBER,
    "deadline": NUMBER + 1000,
    "scope": 3,
    "anchor": bytes(16),
    "addresses": ["127.0.0.1:1"],
    "kind": "request",
    "urgency": 1,
    "skills": ["add"],
    "encoder": "ngrams-256",
    "vector": b"1",
}
WRONG: dict[str, list[Any]] = {
    "number": [-1, True],
    "request": [NUMBER + 1],
    "deadline": [NUMBER - 1],
    "scope": [0, 9],
    "anchor": [b"short"],
    "addresses": [["x"] * 9, [1], "x"],
    "kind": ["dance"],
    "urgency": [3],
    "skills": ["add", ["a b"], ["a"] * 2, ["a", 1]],
    "encoder": [""],
    "vector": [b"1" * 513],
}


@pytest.mark.parametrize(("field", "value"), [(field, value) for field in WRONG for value in WRONG[field]])
def test_fields_out_of_range_are_rejected_though_they_are_signed(field: str, value: Any) -> None:
    assert open_beacon(seal_statement(_DOMAIN, KEY, list(FIELDS.values()))).scope == 3
    with pytest.raises(refusals.Malformed):
        open_beacon(seal_statement(_DOMAIN, KEY, list((FIELDS | {field: value}).values())))


def test_a_beacon_that_asks_for_nothing_is_rejected() -> None:
    fields = FIELDS | {"skills": [], "encoder": "", "vector": b""}
    with pytest.raises(refusals.Malformed, match="must name at least one"):
        open_beacon(seal_statement(_DOMAIN, KEY, list(fields.values())))


@examples(300)
@given(st.integers(0, 2**32), st.integers(0, KINDS))
def test_corrupt_beacons_are_rejected_safely(seed: int, kind: int) -> None:
    rng = np.random.default_rng(seed)
    data = bytearray(beacon()[1])
    if kind == KINDS:
        announce_huge(data, int(rng.integers(len(data) - 5)), rng)
    else:
        damage(data, kind, rng, [beacon(NUMBER + 1)[1]])
    if bytes(data) not in (beacon()[1], beacon(NUMBER + 1)[1]):
        with pytest.raises(Refusal):
            open_beacon(bytes(data))


def test_a_duplicate_beacon_is_ignored() -> None:
    seen = log()
    hop, data = beacon()
    assert seen.accept(hop, data, NOW) == open_beacon(data)
    assert seen.accept(hop.next(), data, NOW) is None
    assert seen.accept(hop, data, NOW + LIFETIME) is None
    with pytest.raises(refusals.Expired):  # and is forgotten only when it cannot come back
        seen.accept(hop, data, NOW + LIFETIME + 2 * CLOCK_SKEW + 1)
    assert len(seen) == 0


@pytest.mark.parametrize(
    ("change", "refusal"),
    [
        (lambda: beacon(NUMBER + round(CLOCK_SKEW * 1000) + 1), refusals.FromTheFuture),
        (lambda: beacon(NUMBER - round((LIFETIME + CLOCK_SKEW) * 1000) - 1), refusals.Expired),
        (lambda: beacon(key=OTHER), refusals.UnknownSender),
        (lambda: (Hop(1, bytes(16)), beacon()[1]), WrongHops),
        (lambda: (beacon()[0], beacon()[1][:-1] + b"\0"), refusals.BadSignature),
    ],
)
def test_each_failed_check_raises_its_own_error_and_changes_nothing(
    change: Callable[[], tuple[Hop, bytes]], refusal: type[Refusal]
) -> None:
    seen = log()
    with pytest.raises(refusal):
        seen.accept(*change(), NOW)
    assert len(seen) == 0
    assert seen.accept(*beacon(), NOW) is not None


def test_two_beacons_of_one_number_convict_their_author() -> None:
    seen, far = log(), log()
    (hop, first), (_, second) = beacon(skill="add"), beacon(skill="sort")
    seen.accept(hop, first, NOW)
    with pytest.raises(refusals.Equivocation):
        seen.accept(hop, second, NOW)
    proof = seen.contradicted(second), second
    assert proof == (first, second)
    assert far.convict(*proof, NOW)
    assert not far.convict(*proof, NOW)
    with pytest.raises(Banned):
        far.accept(*beacon(NUMBER + 1), NOW)
    for useless in ((first, first), (first, beacon(NUMBER + 1)[1])):
        with pytest.raises(refusals.Malformed):
            far.convict(*useless, NOW)


def test_proofs_against_strangers_and_replayed_proofs_ban_no_one():
    seen = log()
    with pytest.raises(refusals.UnknownSender):
        seen.convict(*(beacon(key=OTHER, skill=skill)[1] for skill in ("add", "sort")), NOW)
    proof = [beacon(skill=skill)[1] for skill in ("add", "sort")]
    assert seen.convict(*proof, NOW)
    with pytest.raises(refusals.Expired):
        seen.convict(*proof, NOW + BAN)
    assert seen.accept(*beacon(NUMBER + round(BAN * 1000)), NOW + BAN) is not None


def test_authors_are_rate_limited() -> None:
    seen = log()
    for number in range(round(AUTHOR_BURST)):
        seen.accept(*beacon(NUMBER + number), NOW)
    with pytest.raises(TooFast):
        seen.accept(*beacon(NUMBER + 1000), NOW)
    assert seen.accept(*beacon(NUMBER + 1000), NOW + 1) is not None
