"""Requests take turns. No author can take all the room, or keep the others waiting behind its own."""

from __future__ import annotations

import asyncio
import math
import time
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from http import HTTPStatus
from weakref import WeakValueDictionary

from symphony_fl.gateways.problems import Refused
from symphony_fl.society.offers.line import Line

MOST_WAIT = 60  # seconds after which who was refused may try again


class Turns:
    """Room for some requests, a few of which have their turn at a time; lives in one event loop.

    Parameters
    ----------
    at_once, at_once_each : that have their turn, of all authors and of one.
    most, most_each : that have it or wait for it.
    precedence : of an author: who has more goes first (`society/offers/line.py`).
    """

    def __init__(
        self, at_once: int, at_once_each: int, most: int, most_each: int, precedence: Callable[[str], float]
    ) -> None:
        self._slots = _Slots(at_once)
        self._precedence = precedence
        self._at_once = at_once
        self._seconds = 0.1  # that a turn takes, on average
        self._at_once_each = at_once_each
        self._own: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()
        self._most, self._most_each = most, most_each
        self._inside: Counter[str] = Counter()

    def __len__(self) -> int:
        """Requests that have their turn or wait for it."""
        return self._inside.total()

    def resume(self, author: str) -> None:
        """Take up room for what was admitted before a restart."""
        self._inside[author] += 1

    @contextmanager
    def admitted(self, author: str) -> Iterator[None]:
        """Take up room until `leave`, or until the block fails. Raises Refused, 429, where there is none."""
        self._enter(author)
        try:
            yield
        except BaseException:
            self.leave(author)
            raise

    def _enter(self, author: str) -> None:
        if self._inside[author] >= self._most_each:
            told = f"you already have {self._most_each} requests in progress"
        elif len(self) >= self._most:
            told = f"the gateway already has {self._most} requests in progress"
        else:
            self._inside[author] += 1
            return
        raise Refused(HTTPStatus.TOO_MANY_REQUESTS, told, self._wait())

    def _wait(self) -> int:
        """Seconds until those inside had their turn. All who are refused come back then: sooner, they would only keep
        the gateway busy with refusing them."""
        return min(MOST_WAIT, math.ceil(self._seconds * len(self) / self._at_once))

    def leave(self, author: str) -> None:
        """Make room."""
        self._inside[author] -= 1
        if not self._inside[author]:
            del self._inside[author]

    @asynccontextmanager
    async def turn(self, author: str) -> AsyncIterator[None]:
        """Wait for a turn, and have it."""
        own = self._own.setdefault(author, asyncio.Semaphore(self._at_once_each))
        async with own:
            await self._slots.take(self._precedence(author))
            try:
                began = time.monotonic()
                yield
                self._seconds += (time.monotonic() - began - self._seconds) / 10
            finally:
                self._slots.give()


class _Slots:
    """A semaphore whose waiters are not served in their order."""

    def __init__(self, free: int) -> None:
        self._free = free
        self._line: Line[asyncio.Future[None]] = Line()

    async def take(self, precedence: float) -> None:
        if self._free:
            self._free -= 1
            return
        turn = asyncio.get_running_loop().create_future()
        self._line.add(turn, precedence)
        try:
            await turn
        except asyncio.CancelledError:
            if turn.cancelled():
                self._line.drop(turn)
            else:  # it had come at the same moment
                self.give()
            raise

    def give(self) -> None:
        while self._line:
            turn = self._line.take()
            if not turn.cancelled():  # whose task has not got to know of it yet
                turn.set_result(None)
                return
        self._free += 1
