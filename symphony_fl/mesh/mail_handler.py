"""An endpoint's inputs: the destination of an outgoing delivery, and the handler of incoming ones."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

from symphony_fl.refusals import Refusal


class MailHandler(Protocol):
    """A handler of incoming deliveries. It is called from the endpoint's thread, and rejects by raising Refusal."""

    def admits(self, did: str) -> bool:
        """Return whether the agent with this did:key may send deliveries and challenges."""

    def announced(self, did: str, head: bytes) -> int:
        """Validate the header of a delivery from `did`, and return the body's size in bytes. Raises Refusal."""

    def deliver(self, did: str, head: bytes, body: bytes) -> None:
        """Persist a delivery from `did`, which is acknowledged once this returns. Raises Refusal to reject it.

        `head` and `body` are the two parts of the output of `pack_direct_message`. `announced` has validated `head`;
        `body` is unverified.
        """

    def answer(self, did: str, question: bytes) -> bytes:
        """Return the answer to a resource challenge from the neighbour `did`. Runs on a worker thread.

        `question` is the challenge's unverified nonce.
        """

    def refused(self, error: Refusal) -> None:
        """Record that the endpoint rejected a connection or a delivery with `error`."""


@dataclass(frozen=True)
class Destination:
    """A neighbour's did:key and addresses, and the data to send to it."""

    did: str
    addresses: tuple[str, ...]
    delivery: bytes
