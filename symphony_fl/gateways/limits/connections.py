"""A connection limit and a header timeout, so that unauthenticated clients cannot occupy all connections.

Uses h11, the one of uvicorn's two HTTP implementations that limits the size of request headers.
"""

from __future__ import annotations

import asyncio
import resource
from typing import Any

from uvicorn.protocols.http.h11_impl import H11Protocol

HEAD_SECONDS = 15.0  # for a request's headers, from the connection or from the first byte
MAX_HEAD = 16 << 10  # bytes
OPEN_FILES = 8192


class PromptProtocol(H11Protocol):
    """An HTTP/1.1 protocol that closes a connection whose request headers time out."""

    _head_timer: asyncio.TimerHandle | None = None

    def connection_made(self, transport: Any) -> None:
        """Accept the connection, and start the timeout for its first request's headers."""
        super().connection_made(transport)
        self._start_head_timer()

    def data_received(self, data: bytes) -> None:
        """Parse `data`. Start the header timeout at a request's first byte, and cancel it once the headers end."""
        before = self.cycle
        if self._head_timer is None and (before is None or before.response_complete):
            self._start_head_timer()
        super().data_received(data)
        if self.cycle is not before:
            self._cancel_head_timer()

    def connection_lost(self, exc: Exception | None) -> None:
        self._cancel_head_timer()
        super().connection_lost(exc)

    def _start_head_timer(self) -> None:
        """Close the connection in `HEAD_SECONDS`, unless the timer is cancelled because the headers have arrived."""
        self._head_timer = self.loop.call_later(HEAD_SECONDS, self.transport.close)

    def _cancel_head_timer(self) -> None:
        if self._head_timer is not None:
            self._head_timer.cancel()
            self._head_timer = None


def most_connections() -> int:
    """Raise the open-file limit and return half of it as the connection limit."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    files = OPEN_FILES if hard == resource.RLIM_INFINITY else min(OPEN_FILES, hard)
    if soft < files:
        resource.setrlimit(resource.RLIMIT_NOFILE, (files, hard))
    return max(soft, files) // 2
