"""The removal of a server and its folder after this process has ended, even by a signal that it cannot handle."""

from __future__ import annotations

import subprocess
from contextlib import suppress
from pathlib import Path

# Its input ends with this process. The last line names the server's process group, if there is one.
_SCRIPT = """
while read line; do group=$line; done
if [ "$group" ] && kill -s TERM -- "-$group"; then
    for attempt in 1 2 3 4 5 6 7 8 9 10; do kill -0 "-$group" && sleep 0.2; done
    kill -s KILL -- "-$group"
fi
rm -rf -- "$0"
"""


class Cleanup:
    """A shell that waits for the end of this process. It has a session of its own, so Ctrl-C does not reach it."""

    def __init__(self, folder: Path) -> None:
        self._process = subprocess.Popen(
            ["/bin/sh", "-c", _SCRIPT, folder],
            bufsize=0,
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )

    def set_group(self, group: int | None) -> None:
        """Name the process group to stop, or none."""
        assert self._process.stdin is not None
        with suppress(BrokenPipeError, ValueError):  # it has been cancelled
            self._process.stdin.write(f"{group or ''}\n".encode())

    def cancel(self) -> None:
        """End the shell without any effect."""
        with self._process:
            self._process.kill()
