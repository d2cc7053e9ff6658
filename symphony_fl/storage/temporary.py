"""Temporary directories and child processes that are cleaned up however their creator exits."""

from __future__ import annotations

import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

# The maximum length of a directory for Ray's sockets: Ray appends 68 characters, and macOS allows 103.
SHORT = 35
# Reads process groups until its standard input closes, which also happens on `kill -9`. It then kills them and
# removes the directory repeatedly, since they may write until they have exited.
_CLEANUP_SCRIPT = """
while read -r group; do groups="$groups -$group"; done
[ -z "$groups" ] || kill -9 $groups
for again in 1 2 3 4 5; do rm -rf -- "$1"; sleep 1; done
"""


@dataclass(frozen=True)
class TemporaryFolder:
    """A private directory, and the shell process that cleans up if this process is killed."""

    path: Path
    _cleaner: subprocess.Popen[str]

    def end_with_us(self, leader: subprocess.Popen[Any]) -> None:
        """Register a process group, by its leader, to be killed if this process is killed."""
        assert self._cleaner.stdin is not None
        self._cleaner.stdin.write(f"{leader.pid}\n")
        self._cleaner.stdin.flush()


@contextmanager
def temporary_folder(prefix: str) -> Iterator[TemporaryFolder]:
    """Create a temporary directory for the duration of the context.

    It is placed in /tmp if the system's temporary directory has too long a path for sockets.
    """
    parent = tempfile.gettempdir()
    short = len(parent) + len(prefix) + len("/12345678") <= SHORT
    with tempfile.TemporaryDirectory(
        prefix=prefix, dir=parent if short else "/tmp", ignore_cleanup_errors=True
    ) as name:
        cleaner = subprocess.Popen(
            ["/bin/sh", "-c", _CLEANUP_SCRIPT, "sh", name],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            cwd="/",
            text=True,
            start_new_session=True,  # so that signals to this process group do not reach it
        )
        try:
            yield TemporaryFolder(Path(name), cleaner)
        finally:
            cleaner.kill()
            cleaner.communicate()
