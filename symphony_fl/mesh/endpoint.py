"""A QUIC endpoint under the agent's key, for direct delivery to neighbours. The only module that imports iroh.

iroh authenticates an Ed25519 key in the TLS handshake, and an agent's did:key is such a key, so the peer is known
before any data is read. The endpoint runs on its own thread, since neighbours deliver while the agent trains.

Defences against strangers: no state is allocated before their address is validated (QUIC's retry), handshakes are
limited in number and duration, and keys other than the neighbours' may only present an invitation. A neighbour gets one
connection at a time, and is held to the size in its header and to a deadline.
"""

from __future__ import annotations

import asyncio
import contextlib
import gc
import re
import socket
from collections.abc import Awaitable, Callable, Coroutine, Mapping
from functools import partial
from logging import getLogger
from pathlib import Path
from typing import Any

from symphony_fl import refusal_order, refusals
from symphony_fl.exchange.messages.direct_message import ACCEPTED, HEAD_BYTES
from symphony_fl.identity.did_key import IdentityError, did_from_public_key, public_key_from_did
from symphony_fl.mesh.addresses import MAX_ADDRESSES, AddressError, checked_address
from symphony_fl.mesh.iroh_buffers import install_block_copy
from symphony_fl.mesh.links import REPLICATION, SOCIETY, Links
from symphony_fl.mesh.loop_thread import LoopThread
from symphony_fl.mesh.mail_handler import Destination, MailHandler
from symphony_fl.refusals import Refusal
from symphony_fl.storage.folders import write_atomically

ALPN = b"symphony-fl/delivery/1"
CHALLENGE = b"symphony-fl/challenge/1"  # the protocol of challenges, which are answered immediately
JOIN = b"symphony-fl/join/1"  # the protocol of `joining.py`, the only one open to strangers
JOIN_REQUEST_BYTES = 1024
JOIN_REPLY_BYTES = 4 << 20
PORT_MAPPING_NOTICE = (
    "iroh asks the router to forward its UDP port (UPnP, PCP, NAT-PMP); "
    "to prevent that, turn these off in the router"
)
"""The Python binding has no switch for this."""
PORT_FILE = "direct-port"
HANDSHAKES = 16  # maximum concurrent handshakes
DELIVERIES = 8  # maximum concurrent outgoing deliveries
CONNECT_SECONDS = 3.0
STEP_SECONDS = 5.0  # timeout for binding, a handshake, reading a header, or closing
SLOWEST = 64 << 10  # minimum delivery rate in bytes per second, after STEP_SECONDS
CHUNK = 1 << 20
QUESTION_BYTES = 64  # size limit of a challenge
ANSWER_BYTES = 64  # size limit of its answer
WINDOW = 8 << 20  # bytes a neighbour may send before they are read
UNREACHABLE = "unreachable"
NO_ADDRESS = "no_address"
TIMED_OUT = "timed_out"
BROKEN = "broken"
_REFUSAL = re.compile(r"closed by peer: ([a-z_]{1,40}) ")
_NAMES = {refusal.name for refusal in refusal_order.DIRECT_MESSAGE_REFUSALS}


logger = getLogger("flwr")


class EndpointError(RuntimeError):
    """The endpoint cannot be opened or does not respond."""


class Endpoint:
    """A QUIC endpoint, bound from construction until `close`.

    Parameters
    ----------
    key : the agent's Ed25519 private key, 32 raw bytes
    bind : ip:port to listen on, port 0 for any; empty for all interfaces
    announce : ip:port under which others reach this one, as behind a router that forwards a port; empty for none
    relay : URL of the iroh relay that all peers use; empty to contact none

    Attributes
    ----------
    sponsor : answers a joiner's did:key and request, on a worker thread; None rejects joiners
    join_request_bytes : the size limit of such a request
    blocked : the did:keys of removed members, which neither send nor receive anything

    Raises
    ------
    EndpointError
        iroh is not installed, or cannot bind.
    """

    def __init__(self, key: bytes, bind: str = "", announce: str = "", relay: str = "") -> None:
        try:
            import iroh
        except ImportError:
            raise EndpointError(
                "exchange.transport = 'iroh': the package iroh is not installed (pip install 'iroh>=1.2,<2')"
            ) from None
        install_block_copy()
        self._iroh: Any = iroh
        self._announce = announce
        self.relay = relay
        self._handler: MailHandler | None = None
        self._busy: set[str] = set()  # neighbours that are delivering now
        self._tasks: set[asyncio.Task[None]] = set()
        self.loop = LoopThread("endpoint")
        self.sponsor: Callable[[str, bytes], bytes] | None = None
        self.join_request_bytes = JOIN_REQUEST_BYTES
        self.blocked: frozenset[str] = frozenset()
        self.links, self.replication = (
            Links(
                partial(self._connect, protocol=protocol),
                self._iroh.IrohError,
                lambda did: did in self.blocked,
            )
            for protocol in (SOCIETY, REPLICATION)
        )
        try:
            self._endpoint: Any = self._wait(self._bind(key, bind), STEP_SECONDS)
        except BaseException:
            self.loop.stop(STEP_SECONDS)
            raise
        self._accepting = self.loop.start(self._accept())

    def serve(self, handler: MailHandler | None) -> None:
        """Set the handler of incoming deliveries and challenges, and return at once. None rejects them all."""
        self._handler = handler

    def addresses(self) -> list[str]:
        """Return this endpoint's current addresses, the announced one first."""
        candidates = [self._announce] if self._announce else []
        endpoint = self._endpoint  # another thread may close it
        for text in () if endpoint is None else endpoint.addr().direct_addresses():
            try:
                candidates.append(checked_address(text))
            except AddressError:
                continue  # not usable by peers
        return list(dict.fromkeys(candidates))[:MAX_ADDRESSES]

    def find_port(self, *, ipv6: bool) -> int:
        """Return the UDP port bound for IPv6 if `ipv6`, else for IPv4, or 0 if there is none."""
        sockets = [text for text in self._endpoint.bound_sockets() if text.startswith("[") == ipv6]
        return int(sockets[0].rpartition(":")[2]) if sockets else 0

    def hand_over(self, letters: Mapping[int, Destination]) -> dict[int, str]:
        """Send each destination its data concurrently, and return by agent id the failure reason, or "" if it accepted.

        Blocks at most until the slowest delivery's deadline.
        """
        return self._wait(self._hand_over(letters), None)

    def ask(self, question: Destination, seconds: float) -> bytes | None:
        """Send a neighbour a resource challenge and block for its answer.

        Return empty bytes after `seconds`, or None if the neighbour rejects it or is unreachable.
        """
        return self._wait(self._ask(question, seconds), None)

    def call(self, request: Destination) -> bytes | None:
        """Send a join request to a member of a run and block for its reply.

        Return empty bytes after a timeout, or None if the member rejects the connection or is unreachable.
        """
        return self._wait(self.call_async(request), None)

    async def call_async(self, request: Destination) -> bytes | None:
        """Send a join request from the endpoint's loop. Return the reply: empty after a timeout, None on failure."""
        return await self._ask(request, _compute_timeout(JOIN_REPLY_BYTES), JOIN, JOIN_REPLY_BYTES)

    def close(self) -> None:
        """Close the socket and stop the endpoint's thread, aborting any deliveries in progress."""
        if self._endpoint is None:
            return
        self._handler = None
        try:
            self._wait(self._close(), 2 * STEP_SECONDS)
        except EndpointError as error:
            logger.warning("endpoint: not closed cleanly: %s", error)
        self.loop.stop(STEP_SECONDS)
        self._endpoint = None  # iroh holds the port until its objects are deleted
        gc.collect()

    # --- sending

    async def _hand_over(self, destinations: Mapping[int, Destination]) -> dict[int, str]:
        """Send at most `DELIVERIES` at a time, and return by agent id the failure reason, or "" on success."""
        slots = asyncio.Semaphore(DELIVERIES)

        async def send_one(destination: Destination) -> str:
            """Send one delivery once a slot is free, and return the failure reason, or "" on success."""
            async with slots:
                return await self._send(destination)

        return dict(
            zip(
                destinations,
                await asyncio.gather(*(send_one(destination) for destination in destinations.values())),
                strict=True,
            )
        )

    async def _connect(self, to: Destination, protocol: bytes) -> Any:
        """Connect to a peer, or return None if it is blocked, the attempt fails or `CONNECT_SECONDS` pass.

        `protocol` is the ALPN identifier, such as `ALPN` or `CHALLENGE`.
        """
        if to.did in self.blocked:
            return None
        try:
            key = self._iroh.EndpointId.from_bytes(public_key_from_did(to.did))
            address = self._iroh.EndpointAddr(key, self.relay or None, list(to.addresses))
            async with asyncio.timeout(CONNECT_SECONDS):
                return await self._endpoint.connect(address, protocol)
        except self._iroh.IrohError, IdentityError, TimeoutError:
            return None

    async def _ask(
        self, question: Destination, seconds: float, protocol: bytes = CHALLENGE, limit: int = ANSWER_BYTES
    ) -> bytes | None:
        """Send a request on a new connection, and return the reply of at most `limit` bytes.

        The request is `question.delivery`, and `protocol` the ALPN identifier: `CHALLENGE` or `JOIN`.
        Return empty bytes after `seconds`, or None if the connection fails.
        """
        connection = await self._connect(question, protocol)
        if connection is None:
            return None
        try:
            async with asyncio.timeout(seconds):
                stream = await connection.open_bi()
                await stream.send().write_all(question.delivery)
                await stream.send().finish()
                return bytes(await stream.recv().read_to_end(limit))
        except TimeoutError:
            return b""
        except self._iroh.IrohError:
            return None
        finally:
            connection.close(0, b"done")

    async def _send(self, destination: Destination) -> str:
        """Send one delivery on a new connection, and return "" if the peer accepted it.

        Otherwise return `NO_ADDRESS`, `UNREACHABLE`, `TIMED_OUT`, `BROKEN`, or the name of the peer's validation error.
        """
        if not destination.addresses and not self.relay:
            return NO_ADDRESS
        connection = await self._connect(destination, ALPN)
        if connection is None:
            return UNREACHABLE
        try:
            async with asyncio.timeout(_compute_timeout(len(destination.delivery))):
                stream = await connection.open_bi()
                for start in range(0, len(destination.delivery), CHUNK):
                    await stream.send().write_all(destination.delivery[start : start + CHUNK])
                await stream.send().finish()
                answer = await stream.recv().read_to_end(len(ACCEPTED))
            return "" if answer == ACCEPTED else BROKEN
        except TimeoutError:
            return TIMED_OUT
        except self._iroh.IrohError:
            reason = _REFUSAL.search(connection.close_reason() or "")
            return reason[1] if reason and reason[1] in _NAMES else BROKEN
        finally:
            connection.close(0, b"done")

    # --- receiving

    async def _accept(self) -> None:
        """Start a task for each incoming connection until the endpoint closes. Beyond `HANDSHAKES`, it is rejected."""
        while True:
            incoming = await self._endpoint.accept_next()
            if incoming is None:
                return
            established = len(self._busy) + self.links.accepted + self.replication.accepted
            crowded = len(self._tasks) - established >= HANDSHAKES
            task = asyncio.create_task(self._handle_incoming(incoming, crowded))
            if not crowded:
                self._tasks.add(task)
                task.add_done_callback(self._tasks.discard)

    async def _handle_incoming(self, incoming: Any, crowded: bool) -> None:
        """Serve one connection attempt, or reject it if `crowded`. Connection errors are logged, not raised."""
        try:
            if crowded:
                self._record_rejection(refusals.Crowded("too many concurrent handshakes"))
                await incoming.refuse()
            else:
                await self._receive(incoming)
        except self._iroh.IrohError as error:  # the peer disconnected, or does not speak this protocol
            logger.warning("endpoint: a connection failed: %s", _summarize_error(error))

    async def _receive(self, incoming: Any) -> None:
        """Complete a handshake and dispatch the connection by its protocol: join, short messages or delivery.

        An unvalidated address only gets a QUIC retry. A rejection is recorded, and closes the connection with its name.
        """
        if not await incoming.remote_addr_validated():
            await incoming.retry()
            return
        try:
            async with asyncio.timeout(STEP_SECONDS):
                connection = await (await incoming.accept()).connect()
        except TimeoutError:
            self._record_rejection(refusals.Slow("a handshake"))
            return
        connection.set_max_concurrent_uni_streams(0)
        connection.set_max_concurrent_bi_streams(1)
        connection.set_receive_window(WINDOW)
        links = {SOCIETY: self.links, REPLICATION: self.replication}.get(connection.alpn())
        take: Callable[[Any, str], Awaitable[None]]
        if connection.alpn() == JOIN:
            take = self._admit
        elif links is None:
            take = self._deliver
        else:
            take = links.accept
        try:
            await take(connection, did_from_public_key(connection.remote_id().to_bytes()))
        except Refusal as error:
            self._record_rejection(error)
            connection.close(1, error.name.encode())

    async def _admit(self, connection: Any, did: str) -> None:
        """Read one join request and send the reply of the `sponsor` callback, which runs on a worker thread.

        Raises UnknownSender without a callback, Slow on a timeout, or NoRoom on an OSError.
        """
        sponsor = self.sponsor
        if sponsor is None:
            raise refusals.UnknownSender(f"{did} asked to join, but this device is in no autonomous run")
        try:
            async with asyncio.timeout(STEP_SECONDS):
                stream = await connection.accept_bi()
                request = bytes(await stream.recv().read_to_end(self.join_request_bytes))
            reply = await asyncio.to_thread(sponsor, did, request)
            async with asyncio.timeout(_compute_timeout(len(reply))):
                await stream.send().write_all(reply)
                await stream.send().finish()
                await connection.closed()
        except TimeoutError:
            raise refusals.Slow(f"a join request from {did} timed out") from None
        except OSError as error:
            raise refusals.NoRoom(f"cannot record a join: {error.strerror}") from None

    async def _deliver(self, connection: Any, did: str) -> None:
        """Receive a delivery or answer a challenge. Raises Refusal if it is rejected."""
        handler = self._handler
        if handler is None or did in self.blocked or not handler.admits(did):
            raise refusals.UnknownSender(f"{did} is not a neighbour of this agent")
        if did in self._busy:
            raise refusals.Crowded(f"{did} already has a delivery in progress")
        self._busy.add(did)
        try:
            if connection.alpn() == CHALLENGE:
                await self._answer(connection, did, handler)
                return
            async with asyncio.timeout(STEP_SECONDS):
                stream, head = await self._read_header(connection)
            size = handler.announced(did, head)
            async with asyncio.timeout(_compute_timeout(size)):
                body = await self._read_body(stream.recv(), size)
                await asyncio.to_thread(handler.deliver, did, head, body)
                await stream.send().write_all(ACCEPTED)
                await stream.send().finish()
            await self._await_close(connection)
        except TimeoutError:
            raise refusals.Slow(f"a delivery from {did} timed out") from None
        finally:
            self._busy.discard(did)

    async def _answer(self, connection: Any, did: str, handler: MailHandler) -> None:
        """Read a neighbour's challenge, send the handler's answer, computed on a worker thread, and close."""
        async with asyncio.timeout(STEP_SECONDS):
            stream = await connection.accept_bi()
            question = bytes(await stream.recv().read_to_end(QUESTION_BYTES))
        await stream.send().write_all(await asyncio.to_thread(handler.answer, did, question))
        await stream.send().finish()
        await self._await_close(connection)

    async def _await_close(self, connection: Any) -> None:
        """Close the connection once the peer has, or after `STEP_SECONDS`: closing first could lose the answer."""
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(STEP_SECONDS):
                await connection.closed()
        connection.close(0, b"done")

    async def _read_header(self, connection: Any) -> tuple[Any, bytes]:
        """Accept a delivery's stream and read its header. Raises Truncated if it ends early on an open connection."""
        stream = await connection.accept_bi()
        try:
            return stream, await stream.recv().read_exact(HEAD_BYTES)
        except self._iroh.IrohError as error:
            if connection.close_reason() is not None:
                raise
            raise refusals.Truncated(f"cannot read the header: {_summarize_error(error)}") from None

    async def _read_body(self, stream: Any, size: int) -> bytes:
        """Read a body of exactly `size` bytes. Memory grows with the data received, not with the announced size."""
        data = bytearray()
        while len(data) <= size:
            chunk = await stream.read(min(CHUNK, size + 1 - len(data)))
            if not chunk:
                break
            data += chunk
        if len(data) != size:
            raise refusals.Truncated(f"expected a body of {size} bytes, received at least {len(data)}")
        return bytes(data)

    def _record_rejection(self, error: Refusal) -> None:
        """Log a rejection, and report it to the delivery handler if there is one."""
        logger.warning("endpoint: rejected: %s: %s", error.name, error)
        if self._handler is not None:
            self._handler.refused(error)

    # --- the loop

    async def _bind(self, key: bytes, bind: str) -> Any:
        """Bind and return the iroh endpoint under the private `key`, at the ip:port `bind`, or anywhere if it is empty.

        iroh opens all interfaces of an address family that has no address, so a loopback `bind` names both families.
        Raises EndpointError on failure.
        """
        if bind.startswith("127."):
            other = "[::1]:0"
        elif bind.startswith("[::1]"):
            other = "127.0.0.1:0"
        else:
            other = ""
        try:
            try:
                return await self._build(key, [bind, other]).bind()
            except self._iroh.IrohError:
                if not other or _can_bind(other):
                    raise
                return await self._build(key, [bind]).bind()  # the machine lacks the other family
        except self._iroh.IrohError as error:
            raise EndpointError(
                f"endpoint: cannot bind {bind or 'any port'}: {_summarize_error(error)}"
            ) from None

    def _build(self, key: bytes, addresses: list[str]) -> Any:
        """Return an unbound iroh endpoint builder with this key, all protocols and the non-empty bind `addresses`."""
        builder = self._iroh.EndpointBuilder()
        modes = self._iroh.RelayMode
        builder.apply_minimal()
        builder.relay_mode(modes.custom_from_urls([self.relay]) if self.relay else modes.disabled())
        builder.secret_key(key)
        builder.alpns([ALPN, CHALLENGE, SOCIETY, REPLICATION, JOIN])
        for address in filter(None, addresses):
            builder.bind_addr(address)
        return builder

    async def _close(self) -> None:
        """Close all connections and the QUIC endpoint, then cancel and await the background tasks."""
        self.links.close()
        self.replication.close()
        await self._endpoint.close()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _wait[T](self, work: Coroutine[Any, Any, T], seconds: float | None) -> T:
        """Run a coroutine on the endpoint's thread and block for its result. Raises EndpointError after `seconds`."""
        try:
            return self.loop.wait(work, seconds)
        except TimeoutError:
            raise EndpointError(f"endpoint: no answer within {seconds} seconds") from None


def open_device_endpoint(
    device: Path, key: bytes, bind: str = "", announce: str = "", relay: str = ""
) -> Endpoint:
    """Bind a device's endpoint. Without a given port it reuses its last one, so that peers find it after a restart.

    That port is stored in the folder `device`, and replaced if it is taken. `key` is the agent's private key.
    See `Endpoint` for the other arguments.
    """
    host, _, port = (bind or "0.0.0.0:0").rpartition(":")
    if port != "0":
        return Endpoint(key, bind, announce, relay)
    with contextlib.suppress(OSError, ValueError, EndpointError):
        return Endpoint(key, f"{host}:{int((device / PORT_FILE).read_text())}", announce, relay)
    endpoint = Endpoint(key, bind, announce, relay)
    if (device / PORT_FILE).exists():
        logger.warning("endpoint: the last port is taken, so peers and invitations have an outdated address")
    write_atomically(device / PORT_FILE, str(endpoint.find_port(ipv6=host.startswith("["))).encode())
    return endpoint


def _can_bind(address: str) -> bool:
    """Return whether a UDP socket can be bound to the host of `host:port`. The port is not checked."""
    host = address.rpartition(":")[0].strip("[]")
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.bind((host, 0))
    except OSError:
        return False
    return True


def _compute_timeout(size: int) -> float:
    """Return the timeout in seconds for a delivery of `size` bytes."""
    return STEP_SECONDS + size / SLOWEST


def _summarize_error(error: Any) -> str:
    """Return the last line of an iroh error, without its stack trace."""
    return str(error.message()).strip().splitlines()[-1].strip()[:200]
