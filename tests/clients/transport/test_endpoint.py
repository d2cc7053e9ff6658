"""QUIC endpoints on loopback. Malicious peers are rejected by name and counted, and the next peer is served."""

from __future__ import annotations

import asyncio
import socket
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from typing import Any

import pytest

from symphony_fl import refusals
from symphony_fl.exchange.messages.direct_message import (
    ACCEPTED,
    HEAD_BYTES,
    pack_direct_message,
    read_body,
    read_head,
)
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.mesh import endpoint as module
from symphony_fl.mesh import links
from symphony_fl.mesh.endpoint import ALPN, Endpoint, EndpointError, open_device_endpoint
from symphony_fl.mesh.mail_handler import Destination
from symphony_fl.refusals import Refusal

pytestmark = pytest.mark.loopback

iroh = pytest.importorskip("iroh")
RUN = bytes(16)
KEYS = {name: bytes([number]) * 32 for number, name in enumerate(("ann", "bob", "eve"), start=1)}
DIDS = {name: did_from_public_key(public_key_of(key)) for name, key in KEYS.items()}


class MailHandler:
    """A handler that admits some peers, stores their deliveries and counts rejections."""

    def __init__(self, *names: str) -> None:
        self.known = {DIDS[name] for name in names}
        self.kept: list[tuple[str, int, list[bytes]]] = []
        self.counts: list[str] = []
        self.open = threading.Event()
        self.open.set()

    def admits(self, did: str) -> bool:
        return did in self.known

    def announced(self, did: str, head: bytes) -> int:
        return read_head(head, RUN, last_round=5).size

    def deliver(self, did: str, head: bytes, body: bytes) -> None:
        self.open.wait(10)
        self.kept.append((did, read_head(head, RUN, last_round=5).round, read_body(body)))

    def answer(self, did: str, question: bytes) -> bytes:
        self.open.wait(10)
        return question[::-1]

    def refused(self, error: Refusal) -> None:
        self.counts.append(error.name)


@pytest.fixture(scope="module")
def endpoints() -> Iterator[dict[str, Endpoint]]:
    found = {name: Endpoint(key, "127.0.0.1:0") for name, key in KEYS.items()}
    yield found
    for one in found.values():
        one.close()


@pytest.fixture
def handler(endpoints: dict[str, Endpoint]) -> Iterator[MailHandler]:
    """Return bob's handler, which admits ann but not eve."""
    found = MailHandler("ann")
    endpoints["bob"].serve(found)
    yield found
    endpoints["bob"].serve(None)


def letter(endpoints: dict[str, Endpoint], delivery: bytes, to: str = "bob") -> dict[int, Destination]:
    return {1: Destination(DIDS[to], tuple(endpoints["bob"].addresses()), delivery)}


def test_a_delivery_is_attributed_to_the_senders_key(
    endpoints: dict[str, Endpoint], handler: MailHandler
) -> None:
    pieces = [bytes(3_000_000), b"", b"three"]
    assert endpoints["ann"].hand_over(letter(endpoints, pack_direct_message(RUN, 2, pieces))) == {1: ""}
    assert handler.kept == [(DIDS["ann"], 2, pieces)] and handler.counts == []


def test_challenges_are_answered_in_time_or_not_at_all(
    endpoints: dict[str, Endpoint], handler: MailHandler
) -> None:
    question = Destination(DIDS["bob"], tuple(endpoints["bob"].addresses()), b"abc")
    assert endpoints["ann"].ask(question, 10) == b"cba"
    assert endpoints["eve"].ask(question, 10) is None, "a stranger is refused"
    handler.open.clear()
    assert endpoints["ann"].ask(question, 0.2) == b""
    handler.open.set()


@pytest.mark.parametrize("protocol", [links.REPLICATION, links.SOCIETY])
def test_a_peer_that_starts_first_is_not_counted_as_a_stranger(endpoints, handler, protocol):
    ann, bob = endpoints["ann"], endpoints["bob"]

    async def connect():
        connection = await ann._connect(
            Destination(DIDS["bob"], tuple(bob.addresses()), b""), protocol=protocol
        )
        return await connection.closed()

    assert "not serving" in str(ann.loop.wait(connect(), None))
    assert handler.counts == []


def test_an_unknown_key_is_rejected(endpoints: dict[str, Endpoint], handler: MailHandler) -> None:
    delivery = pack_direct_message(RUN, 1, [b"x"])
    assert endpoints["eve"].hand_over(letter(endpoints, delivery)) == {1: "unknown_sender"}
    assert handler.kept == [] and handler.counts == ["unknown_sender"]
    assert endpoints["ann"].hand_over(letter(endpoints, delivery)) == {1: ""}


@pytest.mark.integration
def test_the_peer_at_an_address_must_hold_the_expected_key(
    endpoints: dict[str, Endpoint], handler: MailHandler
) -> None:
    """The server may hand out a false address, and the delivery must not go there."""
    delivery = pack_direct_message(RUN, 1, [b"x"])
    assert endpoints["ann"].hand_over(letter(endpoints, delivery, to="eve")) == {1: "unreachable"}
    assert handler.kept == []
    stranger = did_from_public_key(
        public_key_of(bytes([8]) * 32)
    )  # of a known one iroh may remember where it was
    nowhere = {1: Destination(stranger, (), delivery), 2: Destination(stranger, ("127.0.0.1:9",), delivery)}
    assert endpoints["eve"].hand_over(nowhere) == {1: "no_address", 2: "unreachable"}


@pytest.mark.parametrize(
    ("data", "name"),
    [
        (b"GET / HTTP/1.1\r\n\r\n" + bytes(50), "wrong_version"),
        (b"SFD1", "truncated"),
        (pack_direct_message(bytes([1]) * 16, 1, [b"x"]), "wrong_run"),
        (pack_direct_message(RUN, 6, [b"x"]), "from_the_future"),
        (pack_direct_message(RUN, 1, [b"x"])[:-1], "truncated"),
        (pack_direct_message(RUN, 1, [b"x"]) + b"more", "truncated"),
        (pack_direct_message(RUN, 1, [b"x"])[: HEAD_BYTES - 4] + b"\xff\xff\xff\xff", "oversized"),
        (pack_direct_message(RUN, 1, [b"x"])[:HEAD_BYTES] + b"\xff\xff\xff", "truncated"),
        (pack_direct_message(RUN, 1, [b"xx"])[:HEAD_BYTES] + b"\x01\x31\x02xx", "malformed"),
    ],
)
def test_invalid_deliveries_are_rejected_by_name(
    endpoints: dict[str, Endpoint], handler: MailHandler, data: bytes, name: str
) -> None:
    assert endpoints["ann"].hand_over(letter(endpoints, data)) == {1: name}
    assert handler.counts == [name] and handler.kept == []
    assert endpoints["ann"].hand_over(letter(endpoints, pack_direct_message(RUN, 1, [b"x"]))) == {1: ""}


def _as(name: str, to: Endpoint, act: Callable[[Any], Awaitable[None]], alpn: bytes = ALPN) -> None:
    """Connect with a key through iroh directly, and run an action on the connection."""

    async def go() -> None:
        options = iroh.EndpointOptions(
            preset=iroh.preset_minimal(),
            relay_mode=iroh.RelayMode.disabled(),
            secret_key=KEYS[name],
            bind_addr="127.0.0.1:0",
        )
        mine = await iroh.Endpoint.bind(options)
        there = iroh.EndpointId.from_bytes(public_key_of(KEYS["bob"]))
        try:
            async with asyncio.timeout(60):
                await act(await mine.connect(iroh.EndpointAddr(there, None, to.addresses()), alpn))
        finally:
            await mine.close()

    asyncio.run(go())


def test_a_connection_of_another_protocol_is_harmless(
    endpoints: dict[str, Endpoint], handler: MailHandler
) -> None:
    async def nothing(connection: Any) -> None:
        raise AssertionError("accepted")

    with pytest.raises(iroh.IrohError):
        _as("ann", endpoints["bob"], nothing, alpn=b"h3")
    assert endpoints["ann"].hand_over(letter(endpoints, pack_direct_message(RUN, 1, [b"x"]))) == {1: ""}


def test_silent_and_stalled_peers_time_out(
    endpoints: dict[str, Endpoint], handler: MailHandler, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "STEP_SECONDS", 0.3)
    whole = pack_direct_message(RUN, 1, [bytes(1000)])

    async def until_dropped(connection: Any) -> None:
        assert "slow" in await connection.closed()

    async def half(connection: Any) -> None:
        stream = await connection.open_bi()
        await stream.send().write_all(whole[:500])
        assert "slow" in await connection.closed()

    _as("ann", endpoints["bob"], until_dropped)
    _as("ann", endpoints["bob"], half)
    assert handler.counts == ["slow", "slow"] and handler.kept == []
    assert endpoints["ann"].hand_over(letter(endpoints, whole)) == {1: ""}


@pytest.mark.parametrize(
    ("protocol", "ending", "rejections"),
    [
        (ALPN, "disconnect", []),
        (ALPN, "reset", ["truncated"]),
        (links.REPLICATION, "disconnect", []),
        (links.REPLICATION, "reset", ["truncated"]),
    ],
)
def test_a_partial_message_is_rejected_unless_its_sender_disconnects(
    endpoints, handler, monkeypatch, protocol, ending, rejections
):
    bob, reading = endpoints["bob"], threading.Event()
    method = "read_exact" if protocol == ALPN else "read_to_end"
    read = getattr(iroh.RecvStream, method)

    async def announce_read(stream, size):
        reading.set()
        return await read(stream, size)

    async def send_part(connection):
        stream = (await connection.open_bi()).send() if protocol == ALPN else await connection.open_uni()
        await stream.write_all(b"SF")
        await asyncio.to_thread(reading.wait, 60)
        if ending == "reset":
            await stream.reset(0)
            await connection.closed()
        connection.close(0, b"done")

    async def finish_serving():
        await asyncio.gather(*bob._tasks)

    monkeypatch.setattr(iroh.RecvStream, method, announce_read)
    monkeypatch.setattr(bob.replication, "handler", handler)
    _as("ann", bob, send_part, protocol)
    bob.loop.wait(finish_serving(), 60)
    assert reading.is_set() and handler.counts == rejections and handler.kept == []


def test_a_neighbour_has_one_connection_at_a_time(
    endpoints: dict[str, Endpoint], handler: MailHandler
) -> None:
    handler.open.clear()
    delivery = pack_direct_message(RUN, 1, [b"x"])
    answers: list[dict[int, str]] = []
    first = threading.Thread(
        target=lambda: answers.append(endpoints["ann"].hand_over(letter(endpoints, delivery)))
    )
    first.start()
    while DIDS["ann"] not in endpoints["bob"]._busy:
        time.sleep(0.01)
    assert endpoints["ann"].hand_over(letter(endpoints, delivery)) == {1: "crowded"}
    handler.open.set()
    first.join(10)
    assert answers == [{1: ""}] and handler.counts == ["crowded"]


def test_a_lingering_connection_does_not_block_other_peers(
    endpoints: dict[str, Endpoint], handler: MailHandler
) -> None:
    """A delivery that was accepted still is the neighbour's one connection until it ends."""
    delivery = pack_direct_message(RUN, 1, [b"x"])

    async def stay(connection: Any) -> None:
        stream = await connection.open_bi()
        await stream.send().write_all(delivery)
        await stream.send().finish()
        assert await stream.recv().read_to_end(len(ACCEPTED)) == ACCEPTED
        await asyncio.sleep(0.1)
        assert DIDS["ann"] in endpoints["bob"]._busy

    _as("ann", endpoints["bob"], stay)


def test_handshakes_are_bounded(
    endpoints: dict[str, Endpoint], handler: MailHandler, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(module, "HANDSHAKES", 0)
    delivery = pack_direct_message(RUN, 1, [b"x"])
    assert endpoints["ann"].hand_over(letter(endpoints, delivery)) == {1: "unreachable"}
    assert set(handler.counts) == {refusals.Crowded.name}


@pytest.mark.integration
def test_idle_and_closed_endpoints_accept_no_deliveries() -> None:
    ann, bob = Endpoint(KEYS["ann"], "127.0.0.1:0"), Endpoint(KEYS["bob"], "127.0.0.1:0")
    to_bob = {1: Destination(DIDS["bob"], tuple(bob.addresses()), pack_direct_message(RUN, 1, [b"x"]))}
    assert ann.hand_over(to_bob) == {1: "unknown_sender"}, "between two runs"
    bob.close()
    assert ann.hand_over(to_bob) == {1: "unreachable"}
    ann.close()


def test_the_announced_address_comes_first_and_a_taken_port_is_reported(
    endpoints: dict[str, Endpoint],
) -> None:
    taken = endpoints["bob"].addresses()[0]
    with pytest.raises(EndpointError, match="cannot bind"):
        Endpoint(bytes([9]) * 32, taken)
    here = Endpoint(bytes([9]) * 32, "127.0.0.1:0", "203.0.113.5:4433")
    assert here.addresses()[0] == "203.0.113.5:4433" and len(here.addresses()) >= 2
    here.close()


def test_device_reuses_its_port_unless_it_is_taken(tmp_path):
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    (tmp_path / "direct-port").write_text(str(port))
    first, second = (open_device_endpoint(tmp_path, key, "127.0.0.1:0") for key in (KEYS["ann"], KEYS["bob"]))
    ports = first.find_port(ipv6=False), second.find_port(ipv6=False)
    first.close()
    second.close()
    assert port == ports[0] != ports[1] == int((tmp_path / "direct-port").read_text())


def test_named_relay_is_contacted_over_tls():
    with socket.create_server(("127.0.0.1", 0)) as relay:
        relay.settimeout(60)
        endpoint = Endpoint(KEYS["ann"], "127.0.0.1:0", relay=f"https://127.0.0.1:{relay.getsockname()[1]}")
        try:
            with relay.accept()[0] as connection:
                assert connection.recv(2) == b"\x16\x03"
        finally:
            endpoint.close()
