"""Size and time limits for request bodies, needed because routes check tokens only after reading the whole body."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from http import HTTPStatus

from starlette.exceptions import HTTPException
from starlette.requests import HTTPConnection
from starlette.types import ASGIApp, Message, Receive, Scope, Send

SMALL = 16 << 10  # maximum bytes without authentication
MOST = 4 << 20  # maximum bytes for a member
LARGE_AT_ONCE = 32  # concurrent bodies above `SMALL`, in total
OF_ONE = 4  # per member
SECONDS = 30.0  # for a whole body


class BodyLimit:
    """ASGI middleware that answers 413 to oversized bodies, 408 to slow ones and 429 to too many large ones.

    Parameters
    ----------
    sender : returns the did:key of a request's sender, or None if it is unauthenticated.
    """

    def __init__(self, app: ASGIApp, sender: Callable[[HTTPConnection], str | None]) -> None:
        self._app = app
        self._sender = sender
        self._large: Counter[str] = Counter()  # bodies above `SMALL` in progress, per member

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        received = 0
        complete = False
        sender = ""
        deadline = asyncio.get_running_loop().time() + SECONDS

        async def receive_bounded() -> Message:
            """Receive the next ASGI message, and authenticate the sender once the body exceeds `SMALL` bytes.

            Raises HTTPException with 408 after the deadline or 413 above `MOST` bytes, or the errors of `_admit`.
            """
            nonlocal received, complete, sender
            if complete:
                return await receive()  # waits for the client to disconnect
            try:
                async with asyncio.timeout_at(deadline):
                    message = await receive()
            except TimeoutError:
                raise HTTPException(
                    HTTPStatus.REQUEST_TIMEOUT, f"the request body did not arrive within {SECONDS:g} seconds"
                ) from None
            received += len(message.get("body", b""))
            complete = not message.get("more_body", False)
            if received > SMALL and not sender:
                sender = self._admit(scope)
            if received > MOST:
                raise HTTPException(
                    HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"the request body exceeds the limit of {MOST} bytes"
                )
            return message

        try:
            await self._app(scope, receive_bounded, send)
        finally:
            if sender:
                self._large[sender] -= 1
                self._large += Counter()  # drops zero counts

    def _admit(self, scope: Scope) -> str:
        """Authenticate the sender of a large body, reserve a slot, and return its did:key.

        Fail with 413 without a valid token, and with 429 if no slot is free.
        """
        sender = self._sender(HTTPConnection(scope))
        if sender is None:
            raise HTTPException(
                HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
                f"a request body over {SMALL} bytes requires a valid token",
            )
        if self._large[sender] >= OF_ONE or self._large.total() >= LARGE_AT_ONCE:
            raise HTTPException(
                HTTPStatus.TOO_MANY_REQUESTS,
                f"too many concurrent requests over {SMALL} bytes (at most {OF_ONE} per caller); try again later",
                {"Retry-After": "1"},
            )
        self._large[sender] += 1
        return sender
