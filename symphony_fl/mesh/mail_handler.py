"""An endpoint's inputs: the destination of an outgoing delivery, and the handler of incoming ones."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Protocol

from symphony_fl.refusals import Refusal


class MailHandler(Protocol):
    """A handler of incoming deliveries. It is called from the endpoint's thread, and rejects by raising Refusal."""

    def admits(self, did: str) -> bool: ...

    def announced(self, did: str, head: bytes) -> int:
        """Validate a header and return the size of the body that follows."""

    def deliver(self, did: str, head: bytes, body: bytes) -> None:
        """Persist a delivery before returning."""

    def answer(self, did: str, question: bytes) -> bytes:
        """Return the answer to a challenge."""

    def refused(self, error: Refusal) -> None: ...


@dataclass(frozen=True)
class Destination:
    """A neighbour's did:key and addresses, and the data to send to it."""

    did: str
    addresses: tuple[str, ...]
    delivery: bytes
