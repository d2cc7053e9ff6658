"""Reads a SuperNode's log to report its connection state and the cause of its exit."""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from pathlib import Path

from symphony_fl.edge.supervisor import tail

LONGEST = 300  # characters
START = "Starting Flower SuperNode"
_REASON = re.compile(r"Exit Code: (\d+)\n(.+?)(?:\n\s*\n|\Z)", re.DOTALL)
_ROUTINE_LINE = re.compile(r"^(INFO|DEBUG|WARNING)\s*:")
NO_CONNECTION = 305  # Flower's exit code
LOOK_SECONDS = 2.0
TRIED = "Connection attempt failed"
CONNECTED = ("SuperNode ID", "Connection successful after")
CAUSES = {
    # Substring of Flower's message -> the cause and its remedy.
    "[code: 2004]": (
        "this node's previous connection was interrupted and is still registered; the node can reconnect "
        "when it expires, within a minute"
    ),
    "412 ": (
        "this device's key is not admitted; ask the network's operator to copy its node.pub into the network's nodes/"
    ),
    "CERTIFICATE_VERIFY_FAILED": (
        "its certificate is not signed by an authority in --root-certificates (default: system "
        "certificates); pass the network's ca.pem"
    ),
    "401 ": "this device's clock is more than 5 s ahead or 5 minutes behind; correct the clock to connect",
}


class Connection:
    """Reports when a node connects or fails to, since Flower retries silently.

    Parameters
    ----------
    log : the node's log file.
    superlink : the address to show in messages.
    say : receives each message.
    """

    def __init__(self, log: Path, superlink: str, say: Callable[[str], None]) -> None:
        self._log = log
        self._superlink = superlink
        self._say = say
        self._next_check = 0.0
        self._connected: bool | None = None

    def look(self) -> None:
        """Report a change of the connection state. Reads the log at most every `LOOK_SECONDS`."""
        if time.monotonic() < self._next_check or not self._log.exists():
            return
        self._next_check = time.monotonic() + LOOK_SECONDS
        connected = is_connected(tail(self._log))
        if connected is not None and connected != self._connected:
            self._connected = connected
            self._say(
                f"connected to the SuperLink at {self._superlink}"
                if connected
                else f"no response from the SuperLink at {self._superlink}; retrying"
            )


def is_connected(text: str) -> bool | None:
    """Return whether the end of a node's log shows it as connected, or None if it is inconclusive."""
    since_start = text.rpartition(START)[2]
    tried = since_start.rfind(TRIED)
    connected = max(map(since_start.rfind, CONNECTED))
    return None if tried == connected else connected > tried


def why_node_ended(tail: str) -> str:
    """Explain a SuperNode's exit from the code and message in its log. Its process status is always 1."""
    since_start = tail.rpartition(START)[2]
    match = _REASON.search(since_start)
    if match is None:
        return last_words(since_start)
    code = int(match[1])
    message = " ".join(match[2].split())
    if code == NO_CONNECTION:
        why = next((why for word, why in CAUSES.items() if word in message), message[:LONGEST])
        return f"cannot connect to the SuperLink (Flower's exit code {code}): {why}"
    return f"{message[:LONGEST]} (Flower's exit code {code})"


def last_words(tail: str) -> str:
    """Return the last log line that is not an INFO, DEBUG or WARNING message, cut to `LONGEST` characters, or ""."""
    lines = [
        line.strip() for line in tail.splitlines() if line.strip() and not _ROUTINE_LINE.match(line.strip())
    ]
    return lines[-1][-LONGEST:] if lines else ""
