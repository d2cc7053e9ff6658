"""Delivery of replication packets: over QUIC, or through the server's mailbox while a peer is unreachable."""

from __future__ import annotations

import asyncio
import math
from collections import defaultdict, deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from logging import getLogger

from clients.autonomy.loop import AgentLoop
from clients.protocol.addresses import AddressError, checked_addresses
from clients.protocol.addressing import label_for
from clients.protocol.autonomy import PeerProgress
from clients.transport.endpoint import Endpoint

KIND = "p"
IDLE_SECONDS = 0.5  # between polls without an event
BATCH_SECONDS = 0.02  # events within this time share a packet
MAX_QUEUED = 32  # packets per peer and route; the protocol recovers dropped ones

logger = getLogger("flwr")


class PeerNetwork:
    """Exchange packets on the endpoint's thread, also while the agent trains.

    Parameters
    ----------
    wake : called when updates have arrived
    """

    def __init__(self, loop: AgentLoop, endpoint: Endpoint, wake: Callable[[], None]) -> None:
        self._loop = loop
        self._replicator = loop.replicator
        self._endpoint = endpoint
        self._wake = wake
        self._event = asyncio.Event()
        self._direct: dict[int, float] = {}  # arrival of each peer's last direct packet
        self._queues: defaultdict[int, deque[bytes]] = defaultdict(lambda: deque(maxlen=MAX_QUEUED))
        self._mailbox: defaultdict[int, deque[bytes]] = defaultdict(lambda: deque(maxlen=MAX_QUEUED))
        self._senders: dict[int, asyncio.Task[None]] = {}
        self._redialled: dict[int, float] = {}
        endpoint.replication.handler = self
        self._task = endpoint.loop.start(self._run())

    def close(self) -> None:
        """Stop sending, and close the connections."""

        async def disconnect() -> None:
            self._endpoint.replication.close()
            for sender in self._senders.values():
                sender.cancel()

        self._task.cancel()
        self._endpoint.loop.wait(disconnect(), None)

    def flush(self) -> None:
        """Send the packets that are due without waiting for the next poll."""
        self._endpoint.loop.call(self._event.set)

    def admits(self, did: str) -> bool:
        return did in self._replicator.roster.values()

    def receive(self, did: str, kind: str, data: bytes) -> None:
        with self._loop.lock:
            sender = self._process(data)
            if sender is not None and self._replicator.roster[sender] == did:
                self._direct[sender] = self._loop.clock()
                self._loop.count({f"direct/{sender}": len(data)})
        self._event.set()

    def exchange_mail(self, mail: Mapping[str, bytes]) -> dict[str, bytes]:
        """Process the packets from the server's mailbox, and return those that it should carry."""
        with self._loop.lock:
            for data in mail.values():
                self._process(data)
            self._poll()
            waiting = [
                (peer, data)
                for peer, queue in self._mailbox.items()
                if not self._is_direct(peer)
                for data in queue
            ]
            self._mailbox.clear()
        self.flush()
        return {label_for(index, [peer]): data for index, (peer, data) in enumerate(waiting)}

    def learn_addresses(self, addresses: Mapping[int, tuple[str, ...]]) -> None:
        """Persist the peers' addresses. Those in a live peer's signed heartbeat override the server's."""
        with self._loop.lock:
            assignment = self._loop.assignment
            merged = assignment.addresses | {
                peer: peer_addresses
                for peer, peer_addresses in addresses.items()
                if peer_addresses and peer in self._replicator.roster
            }
            for peer, status in self._replicator.list_alive(self._loop.clock()).items():
                if status.addresses and status.addresses != merged.get(peer):
                    with suppress(AddressError):
                        merged[peer] = checked_addresses(list(status.addresses))
            if merged != assignment.addresses:
                assignment.addresses = merged
                assignment.save(self._loop.agent.home.folder)

    def describe_peers(self) -> dict[int, PeerProgress]:
        """Return each other agent's round, last contact and route. The caller holds the loop's lock."""
        now, members, peers = self._loop.clock(), self._replicator.members, {}
        for peer in sorted(self._replicator.roster.keys() - {members.number}):
            beat = members.heartbeats.get(peer)
            alive = beat is not None and now - beat.time < members.timeout
            progress = PeerProgress(
                round=0 if beat is None else beat.status.round,
                alive=alive,
                contact_seconds=None if beat is None else round(now - beat.time, 1),
                route="gossip" if alive else "none",
            )
            if peer in members.contacts and members.is_reachable(peer, now):
                by_server = members.contacts[peer] > self._direct.get(
                    peer, -math.inf
                ) and not self._is_direct(peer)
                progress.route = "mailbox" if by_server else "direct"
            peers[peer] = progress
        return peers

    def _is_direct(self, peer: int) -> bool:
        return self._loop.clock() - self._direct.get(peer, -math.inf) < self._replicator.members.timeout / 2

    def _process(self, data: bytes) -> int | None:
        waiting = len(self._replicator.received)
        sender = self._replicator.receive(data, self._loop.clock())
        if len(self._replicator.received) > waiting:
            self._wake()
        return sender

    def _poll(self) -> None:
        for peer, data in self._replicator.poll(self._loop.clock()).items():
            self._queues[peer].append(data)
            if not self._is_direct(peer):
                self._mailbox[peer].append(data)

    async def _run(self) -> None:
        while True:
            self._event.clear()
            try:
                addresses = tuple(self._endpoint.addresses())
                with self._loop.lock:
                    self._replicator.status = self._replicator.status._replace(addresses=addresses)
                    self._poll()
                    for peer, queue in self._queues.items():
                        if queue and (peer not in self._senders or self._senders[peer].done()):
                            self._senders[peer] = asyncio.create_task(self._send(peer, queue))
                self.learn_addresses({})
            except OSError as error:  # a full disk must not silence the heartbeats
                logger.warning("replication: %s", error)
            with suppress(TimeoutError):
                await asyncio.wait_for(self._event.wait(), IDLE_SECONDS)
            await asyncio.sleep(BATCH_SECONDS)

    async def _send(self, peer: int, queue: deque[bytes]) -> None:
        """Send a peer's packets in order."""
        did, links, now = self._replicator.roster[peer], self._endpoint.replication, self._loop.clock()
        # Writes to a connection whose peer has died keep succeeding for a while.
        silent_since = max(self._direct.get(peer, -math.inf), self._redialled.setdefault(peer, now))
        if now - silent_since > self._replicator.members.timeout:
            links.disconnect(did)
            self._redialled[peer] = now
        while queue:
            if not await links.send(
                did, self._loop.assignment.addresses.get(peer, ()), KIND, queue.popleft()
            ):
                queue.clear()
