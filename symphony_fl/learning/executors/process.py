"""Start and kill the worker processes that run untrusted code, for python.py and sql_process.py."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
from pathlib import Path

START_SECONDS = 30.0  # timeout for interpreter startup on a busy machine
_ROOT = Path(__file__).resolve().parents[3]


class SandboxError(RuntimeError):
    """The confined process could not be set up on this machine; no untrusted code was run."""


def start(main: str, hash_seed: int = 0) -> subprocess.Popen[bytes]:
    """Start a fresh interpreter that runs ``main``, a line of Python, and sees our packages but no site-packages.

    The process leads its own process group, so that ``end`` also kills its descendants.
    """
    # Equivalent to -I, except that -I would ignore PYTHONHASHSEED.
    program = f"import sys; sys.path.insert(0, sys.argv[1]); {main}"
    return subprocess.Popen(
        [sys.executable, "-P", "-s", "-S", "-c", program, str(_ROOT)],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.DEVNULL,
        cwd="/",
        env={"PYTHONHASHSEED": str(hash_seed)},
        start_new_session=True,
    )


def end(process: subprocess.Popen[bytes]) -> None:
    """Kill the process group, reap the process and close its pipes. If it had exited, its return code stays."""
    try:
        os.killpg(process.pid, signal.SIGKILL)
    except ProcessLookupError, PermissionError:  # the latter on macOS, for a group of zombies
        pass  # the whole group has exited
    process.wait()
    for pipe in (process.stdin, process.stdout):
        if pipe is not None:
            pipe.close()


def read_layers(hello: bytes) -> tuple[str, ...]:
    """Parse a worker's first message and return the names of its active confinement layers, such as `seccomp`.

    Raises
    ------
    SandboxError
        The worker is not confined.
    """
    try:
        message = json.loads(hello)
    except ValueError:
        raise SandboxError("the sandbox process exited before it was ready") from None
    if "layers" not in message:
        raise SandboxError(f"cannot sandbox the process on this system: {message.get('broken')}")
    return tuple(message["layers"])
