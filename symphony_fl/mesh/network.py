"""Delivery of a loop's packets over QUIC, and of its answers to joiners."""

from __future__ import annotations

import asyncio
import math
from collections import defaultdict, deque
from collections.abc import Callable, Mapping
from contextlib import suppress
from logging import getLogger
from typing import Any

from symphony_fl.mesh.addresses import AddressError, checked_addresses
from symphony_fl.mesh.endpoint import Endpoint
from symphony_fl.mesh.joining import answer_joiner, build_introduction, merge_welcome
from symphony_fl.mesh.loop import RoundLoop
from symphony_fl.mesh.mail_handler import Destination
from symphony_fl.mesh.progress import PeerProgress

KIND = "p"
IDLE_SECONDS = 0.5  # between polls without an event, or a share of the peers' timeout if that is longer
POLLS_PER_TIMEOUT = 16
BATCH_SECONDS = 0.02  # events within this time share a packet
MAX_QUEUED = 32  # packets per peer and route; the protocol recovers dropped ones

logger = getLogger("flwr")


class DirectNetwork:
    """Exchange packets on the endpoint's thread, also while the member trains.

    Parameters
    ----------
    wake : called when updates, records or changed statuses have arrived

    Attributes
    ----------
    sent, received : bytes of the packets over QUIC
    """

    def __init__(self, loop: RoundLoop[Any], endpoint: Endpoint, wake: Callable[[], None]) -> None:
        self._loop = loop
        self._replicator = loop.replicator
        self._endpoint = endpoint
        self._wake = wake
        self._event = asyncio.Event()
        self._direct: dict[int, float] = {}  # arrival of each peer's last direct packet
        self._queues: defaultdict[int, deque[bytes]] = defaultdict(lambda: deque(maxlen=MAX_QUEUED))
        self.sent = self.received = 0
        self._senders: dict[int, asyncio.Task[None]] = {}
        self._redialled: dict[int, float] = {}
        self._introduce_at: dict[int, float] = {}
        self._block_removed()
        endpoint.replication.handler = self
        endpoint.sponsor = self._answer_joiner
        self._task = endpoint.loop.start(self._run())

    def close(self) -> None:
        """Stop sending, close the replication connections, stop answering joiners, and unblock removed members."""

        async def disconnect() -> None:
            """Close replication, clear the sponsor and the blocked members, and cancel the sending tasks."""
            self._endpoint.replication.close()
            self._endpoint.sponsor = None
            self._endpoint.blocked = frozenset()
            for sender in self._senders.values():
                sender.cancel()

        self._task.cancel()
        self._endpoint.loop.wait(disconnect(), None)

    def flush(self) -> None:
        """Send the packets that are due without waiting for the next poll."""
        self._endpoint.loop.call(self._event.set)

    def admits(self, did: str) -> bool:
        """Return whether a did:key belongs to a current member of the run."""
        return did in self._replicator.roster.values()

    def receive(self, did: str, kind: str, data: bytes) -> None:
        """Pass a packet that arrived over QUIC to the replicator, count its bytes, and trigger the next poll.

        If `did` also signed the packet, that peer counts as directly connected. `kind` is ignored.
        """
        with self._loop.lock:
            self.received += len(data)
            sender = self._process(data)
            if sender is not None and self._replicator.roster[sender] == did:
                self._direct[sender] = self._loop.clock()
                self._loop.count({f"direct/{sender}": len(data)})
        self._event.set()

    def learn_addresses(self, addresses: Mapping[int, tuple[str, ...]]) -> None:
        """Merge members' `addresses` into the assignment, and save it if it changed.

        Addresses in live peers' signed heartbeats are merged too, and take precedence.
        """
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
                assignment.save(self._loop.folder)

    def describe_peers(self) -> dict[int, PeerProgress]:
        """Return each other agent's round, last contact and route. The caller holds the loop's lock."""
        now = self._loop.clock()
        members = self._replicator.members
        peers = {}
        log = self._replicator.log
        roster = self._replicator.roster
        keys = log.list_joiners() | dict(self._replicator.keys)
        for peer in sorted((roster.keys() | (log.schedule.removed.keys() & keys.keys())) - {members.number}):
            beat = members.heartbeats.get(peer)
            alive = peer in roster and beat is not None and now - beat.time < members.timeout
            progress = PeerProgress(
                round=0 if beat is None else beat.status.round,
                alive=alive,
                contact_seconds=None if beat is None else round(now - beat.time, 1),
                route="gossip" if alive else "none",
                agrees=beat is not None and beat.status.inventory == self._loop.inventory,
                did=keys[peer],
                joined=log.schedule.tenures.get(peer, (1, 0))[0],
                revoked=log.schedule.removed.get(peer, 0),
            )
            if peer in roster and peer in members.contacts and members.is_reachable(peer, now):
                by_server = members.contacts[peer] > self._direct.get(
                    peer, -math.inf
                ) and not self._is_direct(peer)
                progress.route = "mailbox" if by_server else "direct"
            peers[peer] = progress
        return peers

    def _is_direct(self, peer: int) -> bool:
        """Return whether the peer has sent a packet over QUIC within half the peer timeout."""
        return self._loop.clock() - self._direct.get(peer, -math.inf) < self._replicator.members.timeout / 2

    def _answer_joiner(self, did: str, request: bytes) -> bytes:
        """Return the reply to a join request, and wake the packet and training loops in case a member was added."""
        reply = answer_joiner(self._loop, self._endpoint.addresses(), did, request)
        self.flush()
        self._wake()
        return reply

    def _process(self, data: bytes) -> int | None:
        """Pass a packet to the replicator, and return its sender's id, or None if it was rejected.

        Calls `wake` if a download completed, or if the membership or a peer's phase or final inventory changed.
        """
        replicator = self._replicator
        before = len(replicator.received), replicator.log.digest, self._list_phases()
        sender = replicator.receive(data, self._loop.clock())
        if (len(replicator.received), replicator.log.digest, self._list_phases()) != before:
            self._wake()
        return sender

    def _list_phases(self) -> list[tuple[str, bytes]]:
        """Return each known heartbeat's (phase, inventory digest), for detecting changes."""
        return [
            (beat.status.phase, beat.status.inventory)
            for beat in self._replicator.members.heartbeats.values()
        ]

    def _poll(self) -> None:
        """Block removed members, and queue the replicator's packets that are due."""
        self._block_removed()
        for peer, data in self._replicator.poll(self._loop.clock()).items():
            self._enqueue(peer, data)

    def _enqueue(self, peer: int, data: bytes) -> None:
        """Queue a packet for a peer, dropping its oldest beyond `MAX_QUEUED`."""
        self._queues[peer].append(data)

    def _block_removed(self) -> None:
        """Cut off removed members on all of the endpoint's protocols, without waiting for a round to end.

        If this member is removed itself, it cuts off all others.
        """
        log = self._replicator.log
        keys = self._replicator.keys
        removed = log.schedule.removed
        if self._loop.number in removed:
            removed = dict.fromkeys(keys, 0)
        members = [*log.list_joiners().items(), *keys.items()] if removed else []
        self._endpoint.blocked = frozenset(did for member, did in members if member in removed)

    async def _run(self) -> None:
        """Until cancelled, send due packets and persist addresses and records, after each event or idle interval.

        An OSError is logged and does not end the loop.
        """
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
                self._loop.save_orders()
            except OSError as error:  # a full disk must not silence the heartbeats
                logger.warning("replication: %s", error)
            with suppress(TimeoutError):
                pause = max(IDLE_SECONDS, self._replicator.members.timeout / POLLS_PER_TIMEOUT)
                await asyncio.wait_for(self._event.wait(), pause)
            await asyncio.sleep(BATCH_SECONDS)

    async def _introduce(self, peer: int, did: str) -> None:
        """Repeat this member's join at a silent peer, which rejects its packets if it missed the record.

        Tries at most four times per peer timeout until the peer replies, then merges the reply's membership records.
        """
        with self._loop.lock:
            now = self._loop.clock()
            timeout = self._replicator.members.timeout
            if self._is_direct(peer) or now < self._introduce_at.setdefault(peer, now + timeout / 8):
                return
            request = build_introduction(self._loop)
            self._introduce_at[peer] = now + timeout / 4
        addresses = self._loop.assignment.addresses.get(peer, ())
        if request and (reply := await self._endpoint.call_async(Destination(did, addresses, request))):
            self._introduce_at[peer] = math.inf  # it has answered for good
            merge_welcome(self._loop, peer, reply)
            self._wake()

    async def _send(self, peer: int, queue: deque[bytes]) -> None:
        """Send a peer's queued packets in order, and discard the rest if one fails or the peer has left the run.

        A silent peer is first redialled, once per timeout, and sent this member's join again if that is due.
        """
        did = self._replicator.roster.get(peer)
        links = self._endpoint.replication
        now = self._loop.clock()
        if did is None:
            queue.clear()
            return
        # Writes to a connection whose peer has died keep succeeding for a while.
        silent_since = max(self._direct.get(peer, -math.inf), self._redialled.setdefault(peer, now))
        if now - silent_since > self._replicator.members.timeout:
            links.disconnect(did)
            self._redialled[peer] = now
        await self._introduce(peer, did)
        while queue:
            data = queue.popleft()
            if await links.send(did, self._loop.assignment.addresses.get(peer, ()), KIND, data):
                self.sent += len(data)
                self._loop.count({"direct_sent": len(data)})
            else:
                queue.clear()
