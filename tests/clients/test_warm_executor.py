"""The child that a device's executor forks for a message."""

from __future__ import annotations

import socket
import subprocess
import sys

import psutil
import pytest

EXECUTOR = """
import os, signal, sys
from functools import partial
from clients.device import warm_executor

signal.signal(signal.SIGINT, signal.SIG_IGN)  # by which Flower would end the child
warm_executor._fork(partial(warm_executor.answer_task, sys.argv[1], "token", None, os.getpid()))
signal.pause()
"""


@pytest.mark.skipif(not sys.platform.startswith("linux"), reason="the kernel ends the child")
def test_a_blocked_child_exits_with_its_executor() -> None:
    """The child is waiting for its message from a node that never answers."""
    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        executor = subprocess.Popen([sys.executable, "-c", EXECUTOR, address])
        try:
            connection, _ = silent.accept()
            (child,) = psutil.Process(executor.pid).children()
        finally:
            executor.kill()
            executor.wait()
        with connection:
            assert child.wait(10) is None, "not a child of ours: only that it ended is known"
