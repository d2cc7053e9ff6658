"""Linux's prctl: a process's parent-death signal and name. On other systems these do nothing."""

from __future__ import annotations

import ctypes
import signal
import sys
from collections.abc import Callable
from functools import partial

PR_SET_PDEATHSIG, PR_SET_DUMPABLE, PR_SET_NAME = 1, 4, 15


def die_with_parent(sign: signal.Signals) -> Callable[[], None] | None:
    """Return a `preexec_fn` that makes the kernel signal the child when this process dies, even by SIGKILL.

    Return None on other systems than Linux.
    """
    return partial(end_with_parent, sign) if sys.platform == "linux" else None


def end_with_parent(sign: signal.Signals) -> None:
    """Ask the kernel to send this process the signal when its parent exits."""
    _call_prctl(PR_SET_PDEATHSIG, sign)


def go_as(program: str) -> None:
    """Rename a forked process and make it dumpable, so that its user can inspect it like a new one."""
    _call_prctl(PR_SET_NAME, program.encode())
    _call_prctl(PR_SET_DUMPABLE, 1)


def _call_prctl(option: int, value: int | bytes) -> None:
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(option, value)
