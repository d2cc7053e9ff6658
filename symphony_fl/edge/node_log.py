"""What the log of a SuperNode says to the device's owner: whether it is connected, and why it ended."""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from pathlib import Path

from symphony_fl.edge.supervisor import tail

LONGEST = 300  # characters
START = "Starting Flower SuperNode"
_REASON = re.compile(r"Exit Code: (\d+)\n(.+?)(?:\n\s*\n|\Z)", re.DOTALL)
_CHATTER = re.compile(r"^(INFO|DEBUG|WARNING)\s*:")
NO_CONNECTION = 305  # Flower's exit code
LOOK_SECONDS = 2.0
TRIED, CONNECTED = "Connection attempt failed", ("SuperNode ID", "Connection successful after")
CAUSES = {
    # A word of Flower's message: why, and when the device will be let in.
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
    """Tells when a node is connected, and when it tries in vain; Flower's own goes on trying without a word.

    Parameters
    ----------
    log : the node's
    superlink : where it connects to, for people
    say : takes a line
    """

    def __init__(self, log: Path, superlink: str, say: Callable[[str], None]) -> None:
        self._log, self._superlink, self._say = log, superlink, say
        self._next = 0.0
        self._connected: bool | None = None

    def look(self) -> None:
        """Called often; reads the end of the log now and then."""
        if time.monotonic() < self._next or not self._log.exists():
            return
        self._next = time.monotonic() + LOOK_SECONDS
        connected = is_connected(tail(self._log))
        if connected is not None and connected != self._connected:
            self._connected = connected
            self._say(
                f"connected to the SuperLink at {self._superlink}"
                if connected
                else f"no response from the SuperLink at {self._superlink}; retrying"
            )


def is_connected(text: str) -> bool | None:
    """Whether a node is, by the end of its log; None where that does not say."""
    said = text.rpartition(START)[2]
    tried, connected = said.rfind(TRIED), max(map(said.rfind, CONNECTED))
    return None if tried == connected else connected > tried


def why_node_ended(tail: str) -> str:
    """Flower's SuperNode ends with status 1 whatever happened; its log has an exit code and a message."""
    said = tail.rpartition(START)[2]
    found = _REASON.search(said)
    if found is None:
        return last_words(said)
    code, message = int(found[1]), " ".join(found[2].split())
    if code == NO_CONNECTION:
        why = next((why for word, why in CAUSES.items() if word in message), message[:LONGEST])
        return f"cannot connect to the SuperLink (Flower's exit code {code}): {why}"
    return f"{message[:LONGEST]} (Flower's exit code {code})"


def last_words(tail: str) -> str:
    """The last line that is no mere chatter."""
    lines = [line.strip() for line in tail.splitlines() if line.strip() and not _CHATTER.match(line.strip())]
    return lines[-1][-LONGEST:] if lines else ""
