"""The delivery of runs without direct connections, in which the server's mailbox carries every message."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from flwr.app import ConfigRecord, RecordDict

from clients.home.inbox import Name


class MailboxOnly:
    """The base class of deliveries. `PeerToPeer` takes over the messages that it can deliver directly."""

    def introduce(self) -> ConfigRecord:
        """Return the entries that tell the server how peers reach this agent."""
        return ConfigRecord()

    def gather(
        self, mail: dict[str, bytes], before: int
    ) -> tuple[dict[str, bytes], list[Name], dict[str, float]]:
        """Return all messages of rounds below `before`, the names to `forget` once they are persisted, and metrics."""
        return mail, [], {}

    def learn(self, content: RecordDict) -> None:
        """Take the peers' addresses from a message of the server. Raises MessageError."""

    def forget(self, names: Sequence[Name]) -> None:
        """Delete deliveries that have been merged and committed."""

    def send(self, round: int, outbox: Mapping[str, bytes]) -> dict[str, float]:
        """Deliver what needs no mailbox, and return metrics."""
        return {}

    def left(self, round: int, outbox: Mapping[str, bytes]) -> dict[str, bytes]:
        """Return the part of a round's outbox that goes through the mailbox."""
        return dict(outbox)

    def evaluated(self) -> None:
        """Publish a new evaluation's scores."""
