"""How much of a request's body is read, and for how long: the routes check tokens only when all of it has come."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from http import HTTPStatus

from starlette.exceptions import HTTPException
from starlette.requests import HTTPConnection
from starlette.types import ASGIApp, Message, Receive, Scope, Send

SMALL = 16 << 10  # bytes that anyone may send
MOST = 4 << 20  # bytes of a member's request
LARGE_AT_ONCE, OF_ONE = 32, 4  # requests above `SMALL`: of all members, of one
SECONDS = 30.0  # for a whole body


class BodyLimit:
    """Wraps an app. What is too large is answered by 413, what is too slow by 408, too much at a time by 429.

    Parameters
    ----------
    sender : did:key of who sends a request, None for a stranger.
    """

    def __init__(self, app: ASGIApp, sender: Callable[[HTTPConnection], str | None]) -> None:
        self._app = app
        self._sender = sender
        self._large: Counter[str] = Counter()  # member -> its requests above `SMALL`

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        taken, whole, sender = 0, False, ""
        until = asyncio.get_running_loop().time() + SECONDS

        async def bounded() -> Message:
            nonlocal taken, whole, sender
            if whole:
                return await receive()  # until the caller is gone
            try:
                async with asyncio.timeout_at(until):
                    message = await receive()
            except TimeoutError:
                raise HTTPException(
                    HTTPStatus.REQUEST_TIMEOUT, f"the request body did not arrive within {SECONDS:g} seconds"
                ) from None
            taken += len(message.get("body", b""))
            whole = not message.get("more_body", False)
            if taken > SMALL and not sender:
                sender = self._admit(scope)
            if taken > MOST:
                raise HTTPException(
                    HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"the request body exceeds the limit of {MOST} bytes"
                )
            return message

        try:
            await self._app(scope, bounded, send)
        finally:
            if sender:
                self._large[sender] -= 1
                self._large += Counter()  # without those that have none

    def _admit(self, scope: Scope) -> str:
        """The member that sends a large body."""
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
