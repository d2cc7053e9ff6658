"""Five agents on loopback that find the specialist among them, over QUIC and without models."""

from __future__ import annotations

import queue
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing
from functools import partial

import pytest

from clients.transport.society_node import SocietyNode
from symphony_fl.identity.capabilities import Resources, seal_capabilities
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.identity.endorsements import Measurement
from symphony_fl.mesh.endpoint import Endpoint
from symphony_fl.mesh.links import MESSAGE_LIMIT
from symphony_fl.society.actions import Work
from symphony_fl.society.beacons.contract import Terms
from symphony_fl.society.discovery import directory
from symphony_fl.society.discovery.directory import Directory
from symphony_fl.society.discovery.lease import seal_lease
from symphony_fl.society.discovery.registry import Registry
from symphony_fl.society.member import Member
from symphony_fl.society.requirements import Requirements
from symphony_fl.society.routing.lin_ucb import LinUCB

pytestmark = pytest.mark.loopback

pytest.importorskip("iroh")
SKILLS = ("add", "sort", "reverse", "max", "min")
KEYS = [bytes([number + 1]) * 32 for number in range(len(SKILLS) + 1)]  # the last one is a stranger's
DIDS = [did_from_public_key(public_key_of(key)) for key in KEYS]


def test_an_open_connection_delivers_to_the_current_handler():
    class Handler(queue.SimpleQueue):
        def admits(self, did):
            return True

        def receive(self, did, kind, data):
            self.put(data)

    with (
        closing(Endpoint(KEYS[0], "127.0.0.1:0")) as sender,
        closing(Endpoint(KEYS[1], "127.0.0.1:0")) as receiver,
    ):
        sender.links.handler = Handler()

        def send(data):
            return sender.loop.wait(sender.links.send(DIDS[1], receiver.addresses(), "kind", data), None)

        for data in (b"before", b"after reopening"):
            receiver.links.handler = handler = Handler()
            assert send(data) and handler.get(timeout=60) == data
        sender.blocked = frozenset([DIDS[1]])
        assert not send(b"revoked")


class Device:
    """One specialist: it solves a task by naming its skill."""

    def __init__(self, number: int, book: dict[str, tuple[str, ...]]) -> None:
        self.did, self.key, self.skill = DIDS[number], KEYS[number], SKILLS[number % len(SKILLS)]
        self.endpoint = Endpoint(self.key, "127.0.0.1:0")
        book[self.did] = tuple(self.endpoint.addresses())
        registry = Registry(self.did, DIDS[:3], lambda did: ("compute", "requester") if did in book else ())
        self.member = Member(
            self.key,
            self._offer,
            LinUCB(),
            book.__contains__,
            addresses=self.endpoint.addresses,
            directory=Directory(DIDS[:3], self._lease),
            registry=registry if number < 3 else None,
        )
        self.tasks: queue.SimpleQueue[Work | None] = queue.SimpleQueue()
        self.node = SocietyNode(self.member, self.endpoint, lambda: book, self.tasks.put)
        self.thread = threading.Thread(target=self._work)
        self.thread.start()

    def list_rejections(self) -> set[str]:
        """Return the reasons for rejected messages, except those of honest bids and replies that arrive late."""
        return self.node.call(lambda: set(self.member.refused)) - {"not_asked", "replayed"}

    def close(self) -> None:
        self.tasks.put(None)
        self.thread.join()
        self.node.close()
        self.endpoint.close()

    def _work(self) -> None:
        while (work := self.tasks.get()) is not None:
            self.node.answer(work, self.skill.encode() + work.award.payload, b"")

    def _offer(self, wanted: Requirements, left: float) -> Terms | None:
        return Terms(0.9, 1.0, 0.0, 10.0, 0.0) if self.skill in wanted.skills else None

    def _lease(self, now: float) -> bytes:
        measured = [Measurement(self.skill, "heldout", 0.9, 50, bytes(16))]
        machine = Resources("cpu", 100, bytes(16), bytes(16))
        statement = seal_capabilities(self.key, 1, int(now), int(now) + 600, machine, measured)
        return seal_lease(self.key, now, statement, self.endpoint.addresses(), 0.0)


@pytest.fixture(scope="module")
def devices() -> Iterator[list[Device]]:
    book: dict[str, tuple[str, ...]] = {}
    found = [Device(number, book) for number in range(len(SKILLS))]
    until(lambda: _registered(found))
    yield found
    for one in found:
        if one.thread.is_alive():
            one.close()


def _registered(devices: list[Device]) -> bool:
    """Whether the first registry knows all of them."""
    registry = devices[0].member.registry
    return registry is not None and registry.status(time.time())["agents"] == len(devices)


def until(holds: Callable[[], bool]) -> None:
    end = time.monotonic() + 60
    while not holds():
        assert time.monotonic() < end, "it did not come about"
        time.sleep(0.02)


def test_every_request_reaches_its_specialist(devices: list[Device]) -> None:
    for number in range(25):
        asker, skill = devices[number % 5], SKILLS[(number // 5 + number + 1) % 5]
        if skill == asker.skill:
            continue
        (result,) = asker.node.ask(Requirements((skill,)), b"!", 20.0)
        assert result.payload == skill.encode() + b"!" and result.provider == DIDS[SKILLS.index(skill)]
        asker.node.reward(result, 1.0)
    assert not any(device.list_rejections() for device in devices)


def test_a_skill_that_no_agent_has_ends_without_an_answer(devices: list[Device]) -> None:
    assert devices[4].node.ask(Requirements(("sing",)), b"?", 3.0) == ()


def test_strangers_and_invalid_messages_are_rejected(devices: list[Device]) -> None:
    addresses, near = devices[4].endpoint.addresses(), devices[1].endpoint
    stranger = Endpoint(KEYS[-1], "127.0.0.1:0")
    try:
        send = partial(stranger.links.send, DIDS[4], addresses, "lookup", b"x")
        stranger.loop.wait(send(), 10)
        until(lambda: not stranger.links.connected)
    finally:
        stranger.close()
    assert not devices[4].list_rejections(), "it never reached the member"
    near.loop.wait(near.links.send(DIDS[4], addresses, "beacon", bytes(MESSAGE_LIMIT + 1)), 10)

    def refused() -> bool:
        """A message sent over a connection that is being closed is lost."""
        near.loop.wait(near.links.send(DIDS[4], addresses, "shout", b"x"), 10)
        return devices[4].list_rejections() == {"wrong_kind"}

    until(refused)
    (result,) = devices[1].node.ask(Requirements(("min",)), b"", 20.0)
    assert result.payload == b"min"


@pytest.mark.integration
def test_the_others_are_found_though_registries_die(
    devices: list[Device], monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also by agents that remember none. The last test: two of the three registries are gone after it."""
    monkeypatch.setattr(directory, "REMEMBER", 0.0)
    for device in devices:
        device.member.neighbours = {}
    for gone in (devices[0], devices[1]):
        gone.close()
    for asker, skill in ((3, "min"), (4, "max"), (3, "reverse")):
        (result,) = devices[asker].node.ask(Requirements((skill,)), b"", 25.0)
        assert result.payload == skill.encode()
