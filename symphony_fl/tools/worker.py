"""The thread that runs a user's environments and tools.

All their code runs on one thread, as in TRL, because objects such as SQLite connections are bound to the thread that
made them. A call that outlasts its limit is left behind with the thread, and a new thread takes over.
"""

from __future__ import annotations

import asyncio
import ctypes
import inspect
import os
import queue
import threading
from collections.abc import Awaitable, Callable, Sequence
from concurrent.futures import Future, wait
from functools import cache
from typing import Any

GRACE_SECONDS = 1.0  # for an event loop to cancel its late calls


class TimeLimitError(Exception):
    """A call outlasted its time limit."""


class Worker:
    """A thread that runs calls in order, with an event loop for asynchronous ones."""

    def __init__(self) -> None:
        self._calls: queue.SimpleQueue[tuple[Callable[[], Any], Future[Any]] | None] = queue.SimpleQueue()
        self._thread = threading.Thread(target=self._serve, name="tools", daemon=True)
        self._thread.start()

    def run[T](self, call: Callable[[], T], seconds: float | None) -> T:
        """Return the call's result or raise its error. After `seconds`, stop the worker and raise TimeLimitError."""
        future: Future[T] = Future()
        self._calls.put((call, future))
        if not wait([future], seconds).done:
            get_worker.cache_clear()
            self._calls.put(None)
            # A loop in Python would otherwise hold the interpreter lock for good. A blocked call ends on its return.
            ctypes.pythonapi.PyThreadState_SetAsyncExc(
                ctypes.c_ulong(self._thread.ident or 0), ctypes.py_object(SystemExit)
            )
            raise TimeLimitError
        return future.result()

    def _serve(self) -> None:
        """Run the queued calls until None arrives."""
        with asyncio.Runner() as self.runner:
            for call, future in iter(self._calls.get, None):
                try:
                    future.set_result(call())
                except BaseException as error:  # also a tool's `sys.exit`
                    future.set_exception(error if isinstance(error, Exception) else RuntimeError(repr(error)))


@cache
def get_worker() -> Worker:
    """Return this process's worker, which is a new one after a time-out or a fork."""
    return Worker()


os.register_at_fork(after_in_child=get_worker.cache_clear)


def run_calls(calls: Sequence[Callable[[], Any]], seconds: float) -> list[Any]:
    """Return each call's result or exception, which is a TimeLimitError after `seconds`.

    Plain calls run in order. The asynchronous ones then run together.
    """
    results = [_capture(call, seconds) for call in calls]
    waiting = {index: result for index, result in enumerate(results) if inspect.isawaitable(result)}
    finished: dict[int, Any] = {}

    async def finish(index: int, result: Awaitable[Any]) -> None:
        limit = asyncio.timeout(seconds)
        try:
            async with limit:
                finished[index] = await result
        except (Exception, SystemExit) as error:
            if not limit.expired():
                finished[index] = error if isinstance(error, Exception) else RuntimeError(repr(error))

    async def finish_all() -> None:
        await asyncio.gather(*(finish(*item) for item in waiting.items()))

    if waiting:
        worker = get_worker()
        _capture(lambda: worker.runner.run(finish_all()), seconds + GRACE_SECONDS)
    return [
        finished.get(index, TimeLimitError()) if index in waiting else one
        for index, one in enumerate(results)
    ]


def _capture(call: Callable[[], Any], seconds: float) -> Any:
    """Run a call on the worker, and return its result or its exception."""
    try:
        return get_worker().run(call, seconds)
    except Exception as error:
        return error
