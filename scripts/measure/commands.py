"""Commands that answer requests, in a network namespace with only loopback."""

import os
import pty
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from typing import Any

import psutil

from tests.support.namespaces import loopback_only

PROMPT = b"> "


@contextmanager
def start_command(command: Sequence[str], **streams: Any) -> Iterator[psutil.Popen]:
    """Yield a command's process, and kill it with its children afterwards."""
    with loopback_only(), psutil.Popen(command, **streams) as process:
        try:
            yield process
        finally:
            with suppress(psutil.NoSuchProcess):
                for one in (*process.children(recursive=True), process):
                    one.kill()


@contextmanager
def start_server(command: Sequence[str], port: int) -> Iterator[psutil.Popen]:
    """Yield a server once it listens."""
    with start_command(command, stdout=sys.stderr) as process:
        while process.poll() is None:
            with suppress(OSError), socket.create_connection(("127.0.0.1", port)):
                break
            time.sleep(0.1)
        yield process


@contextmanager
def start_chat(command: Sequence[str]) -> Iterator[tuple[psutil.Popen, Callable[[str], str]]]:
    """Yield a command in a terminal, and a function that returns its answer to a line. It permits no call."""
    terminal, other = pty.openpty()

    def read_answer() -> str:
        text = b""
        while text.rpartition(b"\n")[2] != PROMPT:
            text += os.read(terminal, 4096)
            if text.endswith(b"[y/N/always] "):
                os.write(terminal, b"n\n")
        return text.decode()

    def ask(line: str) -> str:
        os.write(terminal, f"{line}\n".encode())
        return read_answer()

    with start_command(command, stdin=other, stdout=other, stderr=subprocess.STDOUT) as process:
        os.close(other)
        read_answer()
        yield process, ask
