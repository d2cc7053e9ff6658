"""Linux's prctl: a process's parent-death signal and name. On other systems these do nothing."""

from __future__ import annotations

import ctypes
import signal
import sys

PR_SET_PDEATHSIG, PR_SET_DUMPABLE, PR_SET_NAME = 1, 4, 15


def end_with_parent(sign: signal.Signals) -> None:
    """Ask the kernel to send this process the signal when its parent exits."""
    _call_prctl(PR_SET_PDEATHSIG, sign)


def go_as(program: str) -> None:
    """Rename a forked process and make it dumpable, so that its user can inspect it like a new one."""
    _call_prctl(PR_SET_NAME, program.encode())
    _call_prctl(PR_SET_DUMPABLE, 1)


def _call_prctl(option: int, value: int | bytes) -> None:
    """Call `prctl(option, value)` on Linux, ignoring its result. Do nothing on other systems."""
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(option, value)
