"""The ServerApp's part in gossip: it holds envelopes until they are delivered and never opens one.

Envelopes are untrusted, so their size is bounded, as are the number and the bytes waiting for each recipient.
On overflow, the oldest envelope of the sender with the largest backlog is dropped. So an agent that sends too
much loses only its own envelopes.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence

from clients.protocol.addressing import handed_over_by, mail_label, recipients_in

MAX_ENVELOPE = 256 << 20  # bytes; far above any adapter, far below a server's memory
MAX_WAITING = 4096  # envelopes waiting for one recipient
MAX_WAITING_BYTES = 768 << 20  # of all of them; a device takes messages of at most 1 GiB (`edge/frames.py`)


class _Box:
    """Envelopes waiting for one recipient, by delivering agent, each oldest first."""

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        # sender -> label -> (arrival index, envelope)
        self._queues: dict[str, dict[str, tuple[int, bytes]]] = defaultdict(dict)
        self._sizes: Counter[str] = Counter()
        self._arrivals = self._number = self._size = 0

    def put(self, label: str, data: bytes) -> None:
        """Add or replace an envelope. On overflow, drop the oldest of the sender with the largest backlog."""
        self._arrivals += 1
        arrival = self._arrivals
        sender = handed_over_by(label)
        old = self._queues[sender].get(label)
        if old is not None:  # a replacement keeps its position, so envelopes stay in round order
            arrival = old[0]
            self._adjust_totals(sender, -1, -len(old[1]))
        self._queues[sender][label] = arrival, data
        self._adjust_totals(sender, 1, len(data))
        while self._number > MAX_WAITING:
            self._drop_oldest(max(self._queues, key=lambda name: len(self._queues[name])))
        while self._size > self._max_bytes:
            self._drop_oldest(max(self._queues, key=lambda name: self._sizes[name]))

    def take(self, label: str) -> bytes | None:
        """Remove and return the envelope with this label, or None if it is not there."""
        sender = handed_over_by(label)
        _, data = self._queues[sender].pop(label, (0, None))
        if data is not None:
            self._adjust_totals(sender, -1, -len(data))
        return data

    def all(self) -> dict[str, bytes]:
        """Return the envelopes by label, oldest first."""
        envelopes = [
            (arrival, label, data)
            for heap in self._queues.values()
            for label, (arrival, data) in heap.items()
        ]
        return {label: data for _, label, data in sorted(envelopes)}

    def _drop_oldest(self, sender: str) -> None:
        self.take(next(iter(self._queues[sender])))

    def _adjust_totals(self, sender: str, count: int, size: int) -> None:
        """Add `count` envelopes and `size` bytes to the totals, and `size` to the sender's. Both may be negative."""
        self._number += count
        self._size += size
        self._sizes[sender] += size


class Mailbox:
    """Envelopes by recipient, held until their delivery is confirmed.

    Delivering twice is harmless, because receivers reject duplicates; losing an envelope is not.
    """

    def __init__(self, max_bytes: int | None = None) -> None:
        self._boxes: dict[int, _Box] = defaultdict(lambda: _Box(max_bytes or MAX_WAITING_BYTES))

    def post(self, sender: int, round: int, neighbours: Sequence[int], outbox: Mapping[str, bytes]) -> int:
        """Queue a copy of each of the sender's envelopes for each neighbour that it addresses.

        Return the number of envelopes rejected as oversized.
        """
        oversized = 0
        for index, (label, data) in enumerate(outbox.items()):
            if len(data) > MAX_ENVELOPE:
                oversized += 1
                continue
            for recipient in recipients_in(label, neighbours):
                self._boxes[recipient].put(mail_label(sender, round, index), data)
        return oversized

    def copy(self, recipient: int, others: Sequence[int]) -> None:
        """Copy the recipient's pending envelopes to other agents, as when it has left before forwarding them."""
        for label, data in self.mail(recipient).items():
            for other in others:
                self._boxes[other].put(label, data)

    def forget(self, recipient: int) -> None:
        """Drop the pending envelopes of an agent that has left."""
        self._boxes.pop(recipient, None)

    def mail(self, recipient: int) -> Mapping[str, bytes]:
        """Return the recipient's pending envelopes by label, oldest first."""
        return self._boxes[recipient].all()

    def confirm(self, recipient: int, labels: Iterable[str]) -> dict[int, int]:
        """Drop envelopes that the recipient has received, and return the delivered bytes by sender."""
        delivered: dict[int, int] = defaultdict(int)
        for label in labels:
            data = self._boxes[recipient].take(label)
            if data is not None:
                delivered[int(handed_over_by(label))] += len(data)
        return dict(delivered)


def posted_bytes(neighbours: Sequence[int], outbox: Mapping[str, bytes]) -> int:
    """Return the total bytes of the copies that `post` makes of an outbox."""
    return sum(len(data) * len(recipients_in(label, neighbours)) for label, data in outbox.items())
