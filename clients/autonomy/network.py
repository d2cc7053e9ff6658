"""The server's mailbox as a fallback for the packets of an unreachable peer. Only the recipient can read them.

message = the sender's number (4 bytes, big-endian) | sealed box of one packet
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable, Mapping

from clients.autonomy.loop import AgentLoop
from clients.protocol.addressing import label_for
from symphony_fl.exchange.messages.sealed_box import SealedBoxes
from symphony_fl.mesh.endpoint import Endpoint
from symphony_fl.mesh.network import MAX_QUEUED, DirectNetwork
from symphony_fl.refusals import Refusal, UnknownSender

_SENDER_BYTES = 4


class PeerNetwork(DirectNetwork):
    """A `DirectNetwork` that also queues packets for the mailbox while a peer has no direct connection."""

    def __init__(self, loop: AgentLoop, endpoint: Endpoint, wake: Callable[[], None]) -> None:
        self._mailbox: defaultdict[int, deque[bytes]] = defaultdict(lambda: deque(maxlen=MAX_QUEUED))
        self._boxes = SealedBoxes(loop.replicator.terms.run, loop.agent.key)
        super().__init__(loop, endpoint, wake)

    def exchange_mail(self, mail: Mapping[str, bytes]) -> dict[str, bytes]:
        """Process the packets that the server relayed, and return the encrypted ones for it to relay, by label.

        Only packets for peers without a direct connection are returned, and their queues are cleared.
        """
        with self._loop.lock:
            for data in mail.values():
                self._open_box(data)
            self._poll()
            roster = self._replicator.roster
            sender = self._loop.number.to_bytes(_SENDER_BYTES, "big")
            waiting = [
                (peer, sender + self._boxes.seal(roster[peer], 0, [data]))
                for peer, queue in self._mailbox.items()
                if peer in roster and not self._is_direct(peer)
                for data in queue
            ]
            self._mailbox.clear()
        self.flush()
        return {label_for(index, [peer]): data for index, (peer, data) in enumerate(waiting)}

    def _open_box(self, data: bytes) -> None:
        """Decrypt and process a packet that the server relayed. An invalid one is counted as a rejection.

        `data` is the sender's agent id (big-endian), followed by the output of `SealedBoxes.seal`.
        """
        try:
            did = self._replicator.roster.get(int.from_bytes(data[:_SENDER_BYTES], "big"))
            if did is None:
                raise UnknownSender("the mailbox carried a message from no member")
            for packet in self._boxes.open(data[_SENDER_BYTES:], did, 0)[1][:1]:
                self._process(packet)
        except Refusal as error:
            self._replicator.rejections[error.name] += 1

    def _enqueue(self, peer: int, data: bytes) -> None:
        """Queue a packet for a peer, and also for the server's mailbox if the peer has no direct connection."""
        super()._enqueue(peer, data)
        if not self._is_direct(peer):
            self._mailbox[peer].append(data)
