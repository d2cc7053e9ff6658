"""Agents that know only the registries, find each other, and lose a registry."""

from __future__ import annotations

from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st

from examples import examples
from symphony_fl.identity.canonical import pack
from symphony_fl.identity.capabilities import Resources, seal_capabilities
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.identity.endorsements import Measurement
from symphony_fl.society.actions import Work
from symphony_fl.society.beacons.contract import Terms
from symphony_fl.society.discovery.directory import Directory
from symphony_fl.society.discovery.lease import seal_lease
from symphony_fl.society.discovery.registry import Registry
from symphony_fl.society.in_memory import InMemoryNetwork, Solved
from symphony_fl.society.member import Member
from symphony_fl.society.requirements import Requirements
from symphony_fl.society.routing.lin_ucb import LinUCB

NOW = 1_000_000.0
SKILLS = ("add", "sort", "reverse", "max", "min")
KEYS = [bytes([number + 1]) * 32 for number in range(len(SKILLS))]
DIDS = [did_from_public_key(public_key_of(key)) for key in KEYS]


def _lease(number: int, now: float) -> bytes:
    machine = Resources("cpu", 100, bytes(16), bytes(16))
    measured = [Measurement(SKILLS[number], "heldout", 0.9, 50, bytes(16))]
    statement = seal_capabilities(KEYS[number], 1, int(NOW), int(NOW) + 86400, machine, measured)
    return seal_lease(KEYS[number], now, statement, [], 0.0)


def _offer(number: int, wanted: Requirements, seconds: float) -> Terms | None:
    return Terms(0.9, 1.0, 0.0, 0.1, 0.0) if SKILLS[number] in wanted.skills else None


def _solve(did: str, work: Work) -> Solved:
    return Solved(0.1, SKILLS[DIDS.index(did)].encode())


@pytest.fixture
def network() -> InMemoryNetwork:
    """Five specialists; the first three run registries."""
    found = InMemoryNetwork(lambda sender, to: 0.01, _solve, NOW)
    roles = dict.fromkeys(DIDS, ("compute", "requester"))
    for number, key in enumerate(KEYS):
        registry = Registry(DIDS[number], DIDS[:3], lambda did: roles.get(did, ())) if number < 3 else None
        directory = Directory(DIDS[:3], partial(_lease, number))
        offer = partial(_offer, number)
        member = Member(key, offer, LinUCB(), roles.__contains__, directory=directory, registry=registry)
        found.join(member)
    found.run_until(NOW + 1)
    return found


def test_the_specialist_is_found_in_one_step(network: InMemoryNetwork) -> None:
    society = network.as_seen_by(DIDS[4])
    for skill in SKILLS[:4]:
        before, began = network.sent["beacon"], network.now
        (result,) = society.ask(Requirements((skill,)), b"?", 30.0)
        assert result.payload == skill.encode()
        assert network.now - began < 0.2, "lookup, beacon and award: 60 ms; work: 100 ms"
        assert network.sent["beacon"] - before == 1
    assert society.ask(Requirements(("sing",)), b"?", 30.0) == ()
    assert not any(member.refused for member in network.members.values())


@pytest.mark.parametrize("is_expected", [True, False])
def test_an_expected_member_is_found_soon_after_it_registers(is_expected):
    network = InMemoryNetwork(lambda sender, to: 0.01, _solve, NOW)

    def join(number, registry=None):
        directory = Directory(DIDS[:1], partial(_lease, number))
        offer = partial(_offer, number)
        network.join(
            Member(KEYS[number], offer, LinUCB(), DIDS.__contains__, directory=directory, registry=registry)
        )

    join(0, Registry(DIDS[0], DIDS[:1], lambda did: ("compute", "requester")))
    join(1)
    network.run_until(NOW + 10)
    member = network.members[DIDS[1]]
    if is_expected:
        member.expect_agents([DIDS[2]], network.now)
        network.join(member)
    network.run_until(NOW + 20)
    join(2)
    network.run_until(NOW + 27)
    assert (DIDS[2] in member.scores) == is_expected
    network.run_until(NOW + 35)
    lookups = network.sent["lookup"]
    network.run_until(NOW + 55)
    assert network.sent["lookup"] == lookups


def test_a_registry_soon_gets_the_leases_of_members_that_it_did_not_know():
    network = InMemoryNetwork(lambda sender, to: 0.01, _solve, NOW)
    known = [set(DIDS[:1]), *[set(DIDS)] * 4]
    for number, dids in enumerate(known):
        registry = Registry(
            DIDS[number], DIDS[:3], lambda did, dids=dids: ("compute", "requester") * (did in dids)
        )
        parts = {
            "directory": Directory(DIDS[:3], partial(_lease, number)),
            "registry": registry if number < 3 else None,
        }
        network.join(Member(KEYS[number], partial(_offer, number), LinUCB(), dids.__contains__, **parts))
    network.run_until(NOW + 10)
    first = network.members[DIDS[0]]
    assert first.registry.status(network.now)["agents"] == 1
    known[0].update(DIDS)
    first.expect_agents(DIDS, network.now)
    network.join(first)
    network.run_until(NOW + 22)
    assert len(first.neighbours) == 4


def test_losing_a_registry_loses_nothing(network: InMemoryNetwork) -> None:
    network.leave(DIDS[0])
    society = network.as_seen_by(DIDS[4])
    for skill in SKILLS[1:4]:
        (result,) = society.ask(Requirements((skill,)), b"?", 30.0)
        assert result.payload == skill.encode()
        network.run_until(network.now + 700)


FIELDS = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**63), 2**64 - 1)
    | st.floats(width=32)
    | st.binary(max_size=40)
    | st.text(max_size=9),
    lambda inner: st.lists(inner, max_size=9),
    max_leaves=20,
)
KINDS = (
    "beacon",
    "proof",
    "bid",
    "award",
    "answer",
    "registered",
    "found",
    "register",
    "lookup",
    "leases",
    "held",
    "?",
)


@examples(240)
@given(kind=st.sampled_from(KINDS), fields=st.lists(FIELDS, max_size=12), sender=st.sampled_from(DIDS[:3]))
def test_arbitrary_messages_from_a_member_are_rejected_or_harmless(
    kind: str, fields: list[object], sender: str
) -> None:
    registry = Registry(DIDS[0], DIDS[:3], lambda did: ("compute", "requester"))
    directory = Directory(DIDS[:3], partial(_lease, 0))
    member = Member(
        KEYS[0], partial(_offer, 0), LinUCB(), DIDS.__contains__, directory=directory, registry=registry
    )
    member.ask(Requirements(("add",)), b"?", NOW + 30, NOW)
    member.wake(NOW)
    for data in (pack([1, *fields]), pack(fields)):
        member.receive(sender, kind, data, NOW)
        member.wake(NOW + 1)
