"""The delivery of runs without direct connections, in which the server's mailbox carries every message."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from flwr.app import ConfigRecord, RecordDict

from clients.home.inbox import Name


class MailboxOnly:
    """The base class of deliveries. `PeerToPeer` takes over the messages that it can deliver directly."""

    def introduce(self) -> ConfigRecord:
        """Return the reply's config with this agent's direct addresses; empty without direct connections."""
        return ConfigRecord()

    def gather(
        self, mail: dict[str, bytes], before: int
    ) -> tuple[dict[str, bytes], list[Name], dict[str, float]]:
        """Add the direct deliveries of rounds below `before` to the mailbox's messages.

        Return the messages by label, the deliveries to `forget` once they are persisted, and metrics.
        """
        return mail, [], {}

    def learn(self, content: RecordDict) -> None:
        """Take the peers' addresses from a message of the server. Raises MessageError."""

    def forget(self, names: Sequence[Name]) -> None:
        """Delete deliveries that have been merged and committed."""

    def send(self, round: int, outbox: Mapping[str, bytes]) -> dict[str, float]:
        """Deliver a round's messages directly where possible, and return metrics. The base class delivers none."""
        return {}

    def left(self, round: int, outbox: Mapping[str, bytes]) -> dict[str, bytes]:
        """Return the part of a round's outbox that goes through the mailbox."""
        return dict(outbox)

    def evaluated(self) -> None:
        """Advertise a new evaluation's scores to requesters. The base class does nothing."""
