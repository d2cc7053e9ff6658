"""Directly delivered messages, stored on disk from their acceptance until they are merged.

    inbox/<agent>-<round>      the body of one delivery (`symphony_fl/exchange/messages/direct_message.py`)

Accepted messages must survive a kill, because the sender has its acknowledgement and will not resend them. Each
sender has its own quota, so a flood displaces only that sender's messages. The endpoint's thread writes, and the
agent's thread reads.
"""

from __future__ import annotations

import re
import threading
from collections.abc import Iterable
from pathlib import Path

from symphony_fl.refusals import NoRoom
from symphony_fl.storage.folders import write_atomically

INBOX_BYTES = 1 << 30  # total over all senders, equal to the mailbox's limit per recipient
INBOX_ROUNDS = 64  # maximum pending rounds per sender
_NAME = re.compile(r"(0|[1-9]\d{0,9})-([1-9]\d{0,9})")

Name = tuple[int, int]
"""A delivery's sender and round."""


class Inbox:
    """The deliveries that have not been merged yet.

    Parameters
    ----------
    folder : the directory, created if it is missing
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._lock = threading.Lock()
        folder.mkdir(mode=0o700, exist_ok=True)
        self._sizes: dict[Name, int] = {}
        for path in folder.iterdir():
            match = _NAME.fullmatch(path.name)
            if match:
                self._sizes[int(match[1]), int(match[2])] = path.stat().st_size
            else:
                path.unlink()  # a temporary file of a killed process: never acknowledged

    def room(self, sender: int, round: int, share: int) -> int:
        """Return the bytes that `sender` may still deliver for this round, given its total byte quota `share`.

        It is 0 if `INBOX_ROUNDS` other rounds of that sender are pending.
        """
        with self._lock:
            waiting = {name: size for name, size in self._sizes.items() if name[0] == sender}
            if len(waiting.keys() - {(sender, round)}) >= INBOX_ROUNDS:
                return 0
            return share - sum(waiting.values()) + waiting.get((sender, round), 0)

    def put(self, sender: int, round: int, body: bytes, share: int) -> None:
        """Store a delivery's body, replacing any earlier one of the same sender and round.

        Raises
        ------
        NoRoom
            The sender's quota, or the disk, is full.
        """
        if len(body) > self.room(sender, round, share):
            raise NoRoom(f"the inbox quota for agent {sender} is used up")
        try:
            write_atomically(self._folder / f"{sender}-{round}", body, mode=0o600)
        except OSError as error:
            raise NoRoom(f"cannot write to the inbox: {error}") from None
        with self._lock:
            self._sizes[sender, round] = len(body)

    def names(self, before: int) -> list[Name]:
        """List the (sender, round) of the pending deliveries of rounds below `before`, sorted by round and sender."""
        with self._lock:
            pending = [name for name in self._sizes if name[1] < before]
        return sorted(pending, key=lambda name: (name[1], name[0]))

    def body(self, name: Name) -> bytes:
        """Read the stored body of the delivery `name`, a (sender, round) pair."""
        return (self._folder / f"{name[0]}-{name[1]}").read_bytes()

    def forget(self, names: Iterable[Name]) -> None:
        """Delete deliveries that were merged or are unreadable."""
        for sender, round in names:
            (self._folder / f"{sender}-{round}").unlink(missing_ok=True)
            with self._lock:
                self._sizes.pop((sender, round), None)
