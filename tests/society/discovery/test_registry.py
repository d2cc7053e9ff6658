"""Convergence, access control and failure of registries."""

from __future__ import annotations

import heapq
from collections.abc import Collection

import pytest
from hypothesis import given
from hypothesis import strategies as st

from examples import examples
from symphony_fl.identity.capabilities import Resources, seal_capabilities
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.identity.endorsements import Measurement
from symphony_fl.refusals import Refusal
from symphony_fl.society.actions import Send
from symphony_fl.society.discovery import wire
from symphony_fl.society.discovery.directory import PATIENCE, Directory
from symphony_fl.society.discovery.lease import SECONDS, open_lease, seal_lease
from symphony_fl.society.discovery.registry import COMPARE, PAGES, Registry

NOW = 1_000_000.0
KEYS = [bytes([number + 1]) * 32 for number in range(6)]
DIDS = [did_from_public_key(public_key_of(key)) for key in KEYS]
REGISTRIES = DIDS[:3]


def lease(
    number: int,
    now: float = NOW,
    *skills: str,
    memory: int = 100,
    load: float = 0.0,
    leaves: bool = False,
    score: float = 0.5,
) -> bytes:
    measured = [Measurement(skill, "heldout", score, 10, bytes(16)) for skill in skills]
    machine = Resources("cpu", memory, bytes(16), bytes(16))
    statement = seal_capabilities(KEYS[number], 1, int(NOW) - 2000, int(NOW) + 86400, machine, measured)
    return seal_lease(KEYS[number], now, statement, ["127.0.0.1:1"], load, leaves=leaves)


def roles(did: str) -> Collection[str]:
    return {DIDS[3]: ("compute",), DIDS[4]: ("compute", "requester")}.get(did, ())


class Net:
    """A network of three registries and the agents' directories, with 10 ms latency. Failed nodes receive nothing."""

    def __init__(self) -> None:
        self.now = NOW
        self.registries = {did: Registry(did, REGISTRIES, roles) for did in REGISTRIES}
        self.directories: dict[str, Directory] = {}
        self.found: list[list[str]] = []
        self._wire: list[tuple[float, int, str, Send]] = []
        self._count = 0

    def send(self, sender: str, messages: list[Send]) -> None:
        for message in messages:
            self._count += 1
            heapq.heappush(self._wire, (self.now + 0.01, self._count, sender, message))

    def run(self, seconds: float) -> None:
        until = self.now + seconds
        everyone = {**self.registries, **self.directories}
        while True:
            due = min((one.wake_at(), did) for did, one in everyone.items())
            arrives = self._wire[0][0] if self._wire else float("inf")
            if min(due[0], arrives) > until:
                break
            self.now = max(self.now, min(due[0], arrives))
            if arrives <= due[0]:
                _, _, sender, message = heapq.heappop(self._wire)
                self._deliver(sender, message)
            else:
                self.send(due[1], everyone[due[1]].wake(self.now))
        self.now = until

    def _deliver(self, sender: str, message: Send) -> None:
        if message.to in self.registries:
            self.send(
                message.to, self.registries[message.to].receive(sender, message.kind, message.data, self.now)
            )
        elif message.kind == "registered":
            self.directories[message.to].taken(sender, message.data, self.now)
        elif message.kind == "found":
            about, leases = self.directories[message.to].found(sender, message.data, self.now)
            assert about == 7
            self.found.append([one.agent for one in leases])


def test_agents_are_found_though_a_registry_dies() -> None:
    net = Net()
    for number, skill in ((3, "add"), (4, "sort")):
        make = lambda now, number=number, skill=skill: lease(number, now, skill)  # noqa: E731
        net.directories[DIDS[number]] = Directory(REGISTRIES, make)
    net.run(1)
    assert all(directory.registered for directory in net.directories.values())
    assert {one.status(net.now)["agents"] for one in net.registries.values()} == {2}, "they agree"
    del net.registries[REGISTRIES[0]]  # the one that both use
    asker = net.directories[DIDS[4]]
    net.send(DIDS[4], asker.look_up(["add"], 0, 7, net.now))
    net.run(PATIENCE + 1)
    assert net.found == [[DIDS[3]]]
    net.run(2 * SECONDS)
    assert {one.status(net.now)["agents"] for one in net.registries.values()} == {2}, (
        "they renew with the others"
    )


def test_registries_agree_again_after_losses() -> None:
    net = Net()
    one = net.registries[REGISTRIES[0]]
    one.receive(DIDS[3], "register", lease(3, NOW, "add"), NOW)  # what it passes on is lost
    assert net.registries[REGISTRIES[1]].status(NOW)["agents"] == 0
    net.run(2 * PAGES * COMPARE + 1)
    assert {registry.status(net.now)["agents"] for registry in net.registries.values()} == {1}


def test_a_lease_ends_by_expiry_or_replacement() -> None:
    registry = Registry(DIDS[0], (), roles)
    registry.receive(DIDS[3], "register", lease(3, NOW, "add"), NOW)
    assert [one.agent for one in registry.find(["add"], 0, NOW + SECONDS - 1)] == [DIDS[3]]
    assert registry.find(["add"], 0, NOW + SECONDS) == []
    registry.receive(DIDS[3], "register", lease(3, NOW + 1, "add", leaves=True), NOW + 1)
    assert registry.find(["add"], 0, NOW + 2) == []
    registry.receive(DIDS[3], "register", lease(3, NOW, "add"), NOW + 2)  # an old one, repeated
    assert registry.find(["add"], 0, NOW + 2) == []
    registry.wake(NOW + 2 * SECONDS)
    assert registry.status(NOW + 2 * SECONDS) == {"agents": 0, "skills": {}, "refused": {}}


def test_full_registry_stores_and_forwards_the_renewals_in_a_batch(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("symphony_fl.society.discovery.registry.MOST", 1)
    registry = Registry(DIDS[0], REGISTRIES, roles)
    registry.receive(DIDS[3], "register", lease(3, NOW, "add"), NOW)
    assert registry.receive(DIDS[4], "register", lease(4, NOW, "add"), NOW) == [], "no confirmation"

    renewal = lease(3, NOW + 1, "sort")
    batch = wire.pack_message(lease(4, NOW + 1, "add"), renewal)
    forwards = registry.receive(DIDS[1], "leases", batch, NOW + 1)

    assert forwards == [Send(DIDS[2], "leases", wire.pack_message(renewal))]
    assert registry.status(NOW + 1) == {"agents": 1, "skills": {"sort": 1}, "refused": {"no_room": 2}}


def test_lookup_filters_by_skill_and_memory_and_ranks_the_best_first() -> None:
    registry = Registry(DIDS[0], (), lambda did: ("compute", "core"))
    for number, skills, memory, load in (
        (1, ["add"], 10, 0.5),
        (2, ["add", "sort"], 90, 0.9),
        (3, ["add"], 90, 0.1),
    ):
        registry.receive(DIDS[number], "register", lease(number, NOW, *skills, memory=memory, load=load), NOW)
    assert [one.agent for one in registry.find(["add"], 0, NOW)] == [DIDS[3], DIDS[1], DIDS[2]]
    assert [one.agent for one in registry.find(["add", "sort"], 50, NOW)] == [DIDS[2], DIDS[3]]
    registry.receive(DIDS[1], "register", lease(1, NOW + 1, "add", load=0.2, score=1.0), NOW + 1)
    assert registry.find(["add"], 0, NOW + 1)[0].agent == DIDS[1], "busier, and much better"
    assert {one.agent for one in registry.sample(DIDS[1], NOW)} == {DIDS[2], DIDS[3]}


@pytest.mark.parametrize(
    ("peer", "kind", "data", "refusal"),
    [
        (5, "register", lease(5), "unknown_sender"),
        (4, "register", lease(3), "unknown_sender"),
        (3, "register", lease(3, NOW - SECONDS - 301), "expired"),
        (3, "register", lease(3, NOW + 301), "from_the_future"),
        (3, "register", lease(3)[:-1] + b"\0", "bad_signature"),
        (3, "lookup", wire.pack_message(1, [], 0), "wrong_role"),
        (4, "leases", wire.pack_message(lease(3)), "wrong_role"),
        (4, "lookup", wire.pack_message(1, ["a"] * 9, 0), "malformed"),
        (4, "shout", b"", "wrong_kind"),
    ],
)
def test_unauthorized_senders_are_rejected_by_name(peer: int, kind: str, data: bytes, refusal: str) -> None:
    registry = Registry(DIDS[0], REGISTRIES, roles)
    assert registry.receive(DIDS[peer], kind, data, NOW) == []
    assert registry.status(NOW) == {"agents": 0, "skills": {}, "refused": {refusal: 1}}


@examples(200)
@given(st.binary(max_size=200))
def test_arbitrary_bytes_are_harmless(data: bytes) -> None:
    for read in (wire.read_lookup, wire.read_found, wire.read_leases, wire.read_held, wire.read_registered):
        try:
            read(data)
        except Refusal:
            continue
    with pytest.raises(Refusal):
        open_lease(data, NOW)


def test_an_invalid_lease_is_not_sealed() -> None:
    with pytest.raises(ValueError, match="load is out of range"):
        lease(3, load=2.0)
    assert open_lease(lease(3), NOW).addresses == ("127.0.0.1:1",)
