"""A hook between steps of training and evaluation, at which a device answers requests, rests or stops."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

_hook: ContextVar[Callable[[], None] | None] = ContextVar("step_hook", default=None)


class Preempted(BaseException):
    """Raised by a hook to abandon the current round. Like `KeyboardInterrupt`, it bypasses error handlers."""


@contextmanager
def use_step_hook(hook: Callable[[], None] | None) -> Iterator[None]:
    """Install a hook on this thread. It may generate with the policy, but must restore the adapter."""
    token = _hook.set(hook)
    try:
        yield
    finally:
        _hook.reset(token)


def run_step_hook() -> None:
    """Call the hook, unless it is already running. Learners call this between passes, with the adapter enabled."""
    if (hook := _hook.get()) is not None:
        with use_step_hook(None):
            hook()
