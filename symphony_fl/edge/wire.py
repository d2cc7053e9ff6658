"""HTTP/1.1 server connections (h11) for untrusted peers, with a timeout on every wait and a bound on every size.

The number of connections is limited too. Unauthenticated peers share a small pool, and only until their first
request. Each authenticated device has its own limit, so unauthenticated peers cannot displace it.
"""

from __future__ import annotations

import asyncio
import ipaddress
import time
from collections import Counter
from collections.abc import AsyncGenerator, Callable
from contextlib import suppress

import h11

PIECE = 1 << 16  # bytes per read
MAX_HEAD = 16 << 10  # bytes of a request's line and headers
STALL_SECONDS = 30.0  # timeout for a read or write without progress
GRACE_SECONDS, SLOWEST = 30.0, 4096.0  # a body's base timeout, and minimum bytes per second
# Limits for draining a rejected request, so that its sender can read the error.
LINGER_SECONDS = 1.0
LINGER_BYTES = 1 << 20
STRANGERS, STRANGERS_EACH = 256, 32  # unauthenticated connections: in total, and per address
KNOWN_EACH = 64  # connections per admitted key
SAY_SECONDS = 10.0  # minimum interval between log lines for one reason


class Refused(Exception):
    """A rejected request. `name` is its counter's name, and `what` an optional detail for the log."""

    def __init__(self, name: str, status: int, what: str = "") -> None:
        super().__init__(name)
        self.name = name
        self.status = status
        self.what = what


class Gone(Exception):
    """The peer has closed the connection."""


class Wire:
    """The server's end of one connection."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer
        self.state = h11.Connection(h11.SERVER, max_incomplete_event_size=MAX_HEAD)

    async def head(self) -> h11.Request:
        """Read the next request's line and headers. The caller must enforce a timeout.

        Raises
        ------
        Gone
            The peer closed the connection.
        Refused
            The data is not HTTP/1.1, or is too long.
        """
        event = await self._next_event()
        if not isinstance(event, h11.Request):
            raise Gone
        return event

    async def body(self, most: int) -> AsyncGenerator[bytes]:
        """Yield the request's body as it arrives.

        Raises
        ------
        Refused
            The body exceeds `most` bytes or arrives too slowly.
        """
        if self.state.they_are_waiting_for_100_continue:
            await self.send(h11.InformationalResponse(status_code=100, headers=[]))
        began = time.monotonic()
        count = 0
        while True:
            try:
                async with asyncio.timeout(STALL_SECONDS):
                    event = await self._next_event()
            except TimeoutError:
                raise Refused("body_stalled", 408) from None
            if isinstance(event, h11.EndOfMessage):
                return
            if not isinstance(event, h11.Data):
                raise Gone
            count += len(event.data)
            if count > most:
                raise Refused("body_too_large", 413)
            if time.monotonic() - began > GRACE_SECONDS + count / SLOWEST:
                raise Refused("body_too_slow", 408)
            yield bytes(event.data)

    async def send(self, event: h11.Event) -> None:
        """Send one part of a response. Raise Gone if the peer does not accept it in time."""
        data = self.state.send(event)
        if not data:
            return
        try:
            self.writer.write(data)
            async with asyncio.timeout(STALL_SECONDS):
                await self.writer.drain()
        except TimeoutError, OSError:
            raise Gone from None

    async def refuse(self, refusal: Refused) -> None:
        """Send an error response and drain briefly. The caller must then abort the connection."""
        if self.state.our_state not in (h11.IDLE, h11.SEND_RESPONSE):
            return  # a response has already started
        body = b'{"detail":"' + refusal.name.encode() + b'"}'
        headers = [("content-type", "application/json"), ("content-length", str(len(body)))]
        with suppress(h11.LocalProtocolError, Gone):
            await self.send(
                h11.Response(status_code=refusal.status, headers=[*headers, ("connection", "close")])
            )
            await self.send(h11.Data(data=body))
            await self.send(h11.EndOfMessage())
        with suppress(TimeoutError, OSError):
            async with asyncio.timeout(LINGER_SECONDS):
                count = 0
                while count < LINGER_BYTES and (data := await self.reader.read(PIECE)):
                    count += len(data)

    def next(self) -> bool:
        """Prepare for another request. Return False if the connection cannot be reused."""
        if self.state.our_state is not h11.DONE or self.state.their_state is not h11.DONE:
            return False
        self.state.start_next_cycle()
        return True

    async def _next_event(self) -> object:
        """Read until h11 yields an event. Raises `Refused` for malformed HTTP, and `Gone` for a broken connection."""
        try:
            while True:
                event = self.state.next_event()
                if event is not h11.NEED_DATA:
                    return event
                self.state.receive_data(await self.reader.read(PIECE))
        except h11.RemoteProtocolError as error:
            raise Refused("malformed", error.error_status_hint) from None
        except OSError:
            raise Gone from None


class Crowd:
    """Connection counts and limits, per address before authentication and per key after it."""

    def __init__(self) -> None:
        self._unauthenticated: Counter[str] = Counter()
        self._authenticated: Counter[bytes] = Counter()

    def enter(self, address: str) -> bool:
        """Count an unauthenticated connection. Return False if there are too many."""
        if self._unauthenticated.total() >= STRANGERS or self._unauthenticated[address] >= STRANGERS_EACH:
            return False
        self._unauthenticated[address] += 1
        return True

    def know(self, address: str, key: bytes) -> bool:
        """Reassign a connection from its address to an admitted key. Return False if the key has too many."""
        if self._authenticated[key] >= KNOWN_EACH:
            return False
        self.leave(address, None)
        self._authenticated[key] += 1
        return True

    @property
    def empty(self) -> bool:
        """Whether no peer is connected."""
        return not self._unauthenticated and not self._authenticated

    def leave(self, address: str, key: bytes | None) -> None:
        """Release a closed connection's slot: that of its authenticated `key`, or of its address if that is None."""
        if key is None:
            self._unauthenticated[address] -= 1
            self._unauthenticated += Counter()  # drops zero counts
        else:
            self._authenticated[key] -= 1
            self._authenticated += Counter()


class RejectionCounter:
    """Counts rejections by reason, and logs each reason at most every ten seconds."""

    def __init__(self, say: Callable[[str], None]) -> None:
        self.counts: Counter[str] = Counter()
        self.say = say
        self._next: dict[str, float] = {}

    def count(self, name: str, address: str, what: str = "") -> None:
        """Count a rejection for the reason `name`, and log it at most every `SAY_SECONDS`.

        The optional detail is untrusted, so it is truncated and escaped.
        """
        self.counts[name] += 1
        now = time.monotonic()
        if now >= self._next.get(name, 0.0):
            self._next[name] = now + SAY_SECONDS
            about = f": {what[:100]!r}" if what else ""
            self.say(f"rejected {name} from {address}{about} ({self.counts[name]} so far)")


def group(address: str) -> str:
    """Return the key for a peer's connection count: its IPv4 address, or its IPv6 /64, which is one customer's."""
    try:
        ip = ipaddress.ip_address(address.partition("%")[0])
    except ValueError:
        return address
    if isinstance(ip, ipaddress.IPv4Address):
        return str(ip)
    if ip.ipv4_mapped:
        return str(ip.ipv4_mapped)
    return str(ipaddress.ip_network((ip, 64), strict=False))
