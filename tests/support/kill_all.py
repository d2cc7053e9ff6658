"""The end of a command and of everything it started."""

from __future__ import annotations

import subprocess
import time
from contextlib import suppress

import psutil


def kill_all(process: subprocess.Popen[bytes] | psutil.Process) -> None:
    """SIGKILL to all of them, as when a machine loses power. The command may have ended already."""
    children = []
    with suppress(psutil.NoSuchProcess):
        root = process if isinstance(process, psutil.Process) else psutil.Process(process.pid)
        children = root.children(recursive=True)
    for member in (process, *children):
        with suppress(psutil.NoSuchProcess):
            member.kill()
    if isinstance(process, psutil.Process):
        psutil.wait_procs([process], timeout=30)
    else:
        process.wait()  # psutil would consume the exit status
    list_survivors(children, timeout=30)


def list_survivors(processes: list[psutil.Process], timeout: float) -> list[psutil.Process]:
    """Those that still run after `timeout` seconds. A zombie has ended, whenever its parent collects it."""
    deadline = time.monotonic() + timeout
    while (alive := list(filter(_is_running, processes))) and time.monotonic() < deadline:
        time.sleep(0.02)
    return alive


def _is_running(process: psutil.Process) -> bool:
    with suppress(psutil.NoSuchProcess):
        # The first thread is a zombie while the others still hold the files and locks.
        return process.is_running() and (
            process.status() != psutil.STATUS_ZOMBIE or process.num_threads() > 1
        )
    return False
