"""Fair admission and scheduling of requests. No author can take all capacity or starve the others."""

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

MOST_WAIT = 60  # maximum Retry-After, in seconds


class Turns:
    """A bounded queue of requests, a few of which run concurrently, on one event loop.

    Parameters
    ----------
    at_once, at_once_each : maximum running requests, in total and per author.
    most, most_each : maximum running and waiting requests, in total and per author.
    precedence : returns an author's priority; higher goes first (`society/offers/line.py`).
    """

    def __init__(
        self, at_once: int, at_once_each: int, most: int, most_each: int, precedence: Callable[[str], float]
    ) -> None:
        self._slots = _Slots(at_once)
        self._precedence = precedence
        self._at_once = at_once
        self._seconds = 0.1  # moving average of a request's run time
        self._at_once_each = at_once_each
        self._author_semaphores: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()
        self._most = most
        self._most_each = most_each
        self._admitted: Counter[str] = Counter()

    def __len__(self) -> int:
        """Return the number of running and waiting requests."""
        return self._admitted.total()

    def resume(self, author: str) -> None:
        """Reserve a slot, ignoring the limits, for a request admitted before a restart."""
        self._admitted[author] += 1

    @contextmanager
    def admitted(self, author: str) -> Iterator[None]:
        """Reserve a slot until `leave` is called or the block fails. Fail with 429 if none is free."""
        self._reserve_slot(author)
        try:
            yield
        except BaseException:
            self.leave(author)
            raise

    def _reserve_slot(self, author: str) -> None:
        """Count one more open request of an author. Fail with 429 at the author's limit or the total one."""
        if self._admitted[author] >= self._most_each:
            reason = f"you already have {self._most_each} requests in progress"
        elif len(self) >= self._most:
            reason = f"the gateway already has {self._most} requests in progress"
        else:
            self._admitted[author] += 1
            return
        raise Refused(HTTPStatus.TOO_MANY_REQUESTS, reason, self._estimate_wait())

    def _estimate_wait(self) -> int:
        """Estimate the seconds until the queue drains. Earlier retries would only be rejected again."""
        return min(MOST_WAIT, math.ceil(self._seconds * len(self) / self._at_once))

    def leave(self, author: str) -> None:
        """Release an author's slot."""
        self._admitted[author] -= 1
        if not self._admitted[author]:
            del self._admitted[author]

    @asynccontextmanager
    async def turn(self, author: str) -> AsyncIterator[None]:
        """Wait until the author's request may run, and hold its turn for the block."""
        semaphore = self._author_semaphores.setdefault(author, asyncio.Semaphore(self._at_once_each))
        async with semaphore:
            await self._slots.take(self._precedence(author))
            try:
                began = time.monotonic()
                yield
                self._seconds += (time.monotonic() - began - self._seconds) / 10
            finally:
                self._slots.give()


class _Slots:
    """A semaphore that serves its waiters by priority."""

    def __init__(self, free: int) -> None:
        self._free = free
        self._line: Line[asyncio.Future[None]] = Line()

    async def take(self, precedence: float) -> None:
        """Acquire a slot, waiting if none is free. Waiters with a higher `precedence` go first."""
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
            else:  # the slot was granted at the same moment
                self.give()
            raise

    def give(self) -> None:
        """Release a slot, handing it to the next waiter if there is one."""
        while self._line:
            turn = self._line.take()
            if not turn.cancelled():  # a cancelled task may not have left the queue yet
                turn.set_result(None)
                return
        self._free += 1
