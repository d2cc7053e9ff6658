"""The end of a command and of everything it started."""

from __future__ import annotations

import subprocess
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
    psutil.wait_procs(children, timeout=30)
