"""A named pipe by which the SuperNode wakes the executor, so that an idle device need not poll for messages."""

from __future__ import annotations

import os
import select
from contextlib import suppress
from pathlib import Path

NAME = "doorbell"


def ring(device: Path) -> None:
    """Wake the executor. Without one that listens, its fallback poll finds the message."""
    with suppress(OSError):
        descriptor = os.open(device / NAME, os.O_WRONLY | os.O_NONBLOCK)
        try:
            os.write(descriptor, b"\0")
        finally:
            os.close(descriptor)


class Doorbell:
    """The executor's end. It never rings on a file system without named pipes."""

    def __init__(self, device: Path) -> None:
        self._descriptors: list[int] = []
        with suppress(OSError):
            (device / NAME).unlink(missing_ok=True)
            os.mkfifo(device / NAME, 0o600)
            self._descriptors.append(os.open(device / NAME, os.O_RDWR | os.O_NONBLOCK))

    def wait(self, seconds: float) -> bool:
        """Wait for a ring, and return whether one came."""
        ready, _, _ = select.select(self._descriptors, [], [], seconds)
        return any(os.read(descriptor, 4096) for descriptor in ready)
