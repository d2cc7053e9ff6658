"""Short messages, such as beacons, bids, awards and answers, over persistent connections between agents.

A connection serves both directions, so an agent behind a router is answered over the connection that it opened. Each
message is a stream of its own:

    message = length of the kind (1 byte) | kind (ASCII) | data

Nothing is acknowledged: a requester that gets no answer asks another agent.
"""

from __future__ import annotations

import asyncio
from collections import OrderedDict
from collections.abc import Awaitable, Callable, Sequence
from logging import getLogger
from typing import Any, Protocol

from symphony_fl import refusals
from symphony_fl.mesh.mail_handler import Destination
from symphony_fl.refusals import Refusal

SOCIETY = b"symphony-fl/society/1"
REPLICATION = b"symphony-fl/replication/1"
MESSAGE_LIMIT = (1 << 20) + 64  # bytes
MESSAGE_SECONDS = 10.0  # timeout for sending or receiving one message
WINDOW = 2 << 20  # bytes that a peer may send before they are read
MOST_PEERS = 256  # maximum connected peers
NOT_SERVING = b"not serving"  # the reason for closing a connection without a handler
EACH = 2  # connections per peer, since both sides may dial at once

Connect = Callable[[Destination], Awaitable[Any]]
"""Opens a connection to a destination, or returns None on timeout."""

logger = getLogger("flwr")


class MessageHandler(Protocol):
    """A receiver of messages. It is called on the endpoint's thread and must not block."""

    def admits(self, did: str) -> bool:
        """Return whether the agent with this did:key may send messages."""

    def receive(self, did: str, kind: str, data: bytes) -> None:
        """Handle a message of type `kind` from the authenticated did:key `did`."""


class Links:
    """An endpoint's connections to other agents. All of it runs on the endpoint's loop.

    Parameters
    ----------
    connect : opens a connection
    failure : the exception type of a broken connection
    is_blocked : returns whether a did:key is cut off, whatever the handler admits

    Attributes
    ----------
    handler : receives the messages; None drops them all.
    accepted : the number of open incoming connections.
    """

    def __init__(
        self,
        connect: Connect,
        failure: type[Exception],
        is_blocked: Callable[[str], bool] = lambda did: False,
    ) -> None:
        self._is_blocked = is_blocked
        self.handler: MessageHandler | None = None
        self.accepted = 0
        self._connect = connect
        self._failure = failure
        # did:key -> connections. Both the peers and their connections are ordered newest last.
        self._open: OrderedDict[str, list[Any]] = OrderedDict()
        self._opening: dict[str, asyncio.Task[Any]] = {}
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def connected(self) -> list[str]:
        """The did:keys of the connected agents."""
        return list(self._open)

    async def send(self, to: str, addresses: Sequence[str], kind: str, data: bytes) -> bool:
        """Send a message to the did:key `to`, dialling `addresses` if needed and retrying once on a broken connection.

        Return whether it was written; it may still be lost in transit. A blocked peer is disconnected instead.
        """
        message = bytes([len(kind)]) + kind.encode() + data
        if self._is_blocked(to):
            self.disconnect(to)
            return False
        for _ in range(EACH):  # a connection may have died unnoticed
            connection = await self._get_connection(to, addresses)
            if connection is None:
                return False
            try:
                async with asyncio.timeout(MESSAGE_SECONDS):
                    stream = await connection.open_uni()
                    await stream.write_all(message)
                    await stream.finish()
                return True
            except self._failure, TimeoutError:
                self._remove_connection(to, connection)
        return False

    async def accept(self, connection: Any, did: str) -> None:
        """Pass an incoming connection's messages to the handler until it ends, counting it in `accepted` meanwhile.

        Raises UnknownSender if the agent is not admitted, and Slow, Truncated or Malformed for an invalid message.
        """
        self.accepted += 1
        try:
            await self._serve(connection, did)
        finally:
            self.accepted -= 1

    async def _serve(self, connection: Any, did: str) -> None:
        """Register a connection for sending, and pass its messages to the handler until it ends.

        Members start and finish at different times, so neither a missing handler nor a connection that ends in the
        middle of a message is a rejection.

        Raises
        ------
        UnknownSender
            The agent is not admitted.
        Slow, Truncated, Malformed
            It sent an invalid message.
        """
        if self._get_handler(did) is None:
            connection.close(0, NOT_SERVING)
            return
        connection.set_max_concurrent_bi_streams(0)
        connection.set_max_concurrent_uni_streams(64)
        connection.set_receive_window(WINDOW)
        self._add_connection(did, connection)
        try:
            while True:
                try:
                    stream = await connection.accept_uni()
                except self._failure:  # the other side has closed, or is gone
                    return
                try:
                    message = await self._read_message(stream)
                except refusals.Truncated:
                    if connection.close_reason() is None:
                        raise
                    return
                if (handler := self._get_handler(did)) is None:
                    connection.close(0, NOT_SERVING)
                    return
                handler.receive(did, *message)
        finally:
            self._remove_connection(did, connection)

    def _get_handler(self, did: str) -> MessageHandler | None:
        """Return the current handler, if any, which may have changed since the connection opened.

        Raises UnknownSender if `did` is blocked, or the handler does not admit it.
        """
        handler = self.handler
        if self._is_blocked(did) or (handler is not None and not handler.admits(did)):
            raise refusals.UnknownSender(f"{did} may not send messages to this agent")
        return handler

    def disconnect(self, did: str) -> None:
        """Close the connections to one agent, so that the next message dials again."""
        for connection in self._open.pop(did, []):
            connection.close(0, b"silent")

    def close(self) -> None:
        """Close all connections, cancel pending dials, and remove the handler."""
        self.handler = None
        for connection in [one for connections in self._open.values() for one in connections]:
            connection.close(0, b"done")
        for task in [*self._tasks, *self._opening.values()]:
            task.cancel()

    async def _read_message(self, stream: Any) -> tuple[str, bytes]:
        """Read a whole stream as (kind, data). Raises Slow after `MESSAGE_SECONDS`, Truncated or Malformed."""
        try:
            async with asyncio.timeout(MESSAGE_SECONDS):
                message = bytes(await stream.read_to_end(MESSAGE_LIMIT))
        except TimeoutError:
            raise refusals.Slow("a message") from None
        except self._failure:
            raise refusals.Truncated(f"the message is truncated or exceeds {MESSAGE_LIMIT} bytes") from None
        kind = message[1 : 1 + message[0]] if message else b""
        if not kind or not kind.isascii():
            raise refusals.Malformed("the message does not specify its kind")
        return kind.decode(), message[1 + message[0] :]

    async def _get_connection(self, to: str, addresses: Sequence[str]) -> Any:
        """Return the newest open connection to a did:key, or dial one; None on failure. Callers share one dial."""
        for connection in reversed(self._open.get(to, [])):
            if connection.close_reason() is None:
                self._open.move_to_end(to)
                return connection
        if to not in self._opening:
            self._opening[to] = asyncio.create_task(self._dial(to, addresses))
        return await asyncio.shield(self._opening[to])

    async def _dial(self, to: str, addresses: Sequence[str]) -> Any:
        """Open a connection and start receiving on it in the background. Return it, or None on failure."""
        try:
            connection = await self._connect(Destination(to, tuple(addresses), b""))
            if connection is not None:
                task = asyncio.create_task(self._serve_outgoing(connection, to))
                self._tasks.add(task)
                task.add_done_callback(self._tasks.discard)
                await asyncio.sleep(0)  # let the task register the connection
            return connection
        finally:
            del self._opening[to]

    async def _serve_outgoing(self, connection: Any, did: str) -> None:
        """Receive messages on a connection that this side opened. A rejection is logged and closes it."""
        try:
            await self._serve(connection, did)
        except Refusal as error:
            logger.warning("links: rejected: %s: %s", error.name, error)
            connection.close(1, error.name.encode())

    def _add_connection(self, did: str, connection: Any) -> None:
        """Register a connection. Close a peer's oldest beyond `EACH`, and the idlest peer's beyond `MOST_PEERS`."""
        connections = self._open.setdefault(did, [])
        connections.append(connection)
        self._open.move_to_end(did)
        if len(connections) > EACH:
            connections.pop(0).close(0, b"replaced")
        if len(self._open) > MOST_PEERS:
            _, evicted = self._open.popitem(last=False)
            for one in evicted:
                one.close(0, b"unused")

    def _remove_connection(self, did: str, connection: Any) -> None:
        """Forget a connection without closing it."""
        remaining = [one for one in self._open.get(did, []) if one is not connection]
        if remaining:
            self._open[did] = remaining
        else:
            self._open.pop(did, None)
