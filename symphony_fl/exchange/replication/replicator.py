"""Anti-entropy between agents: announce the blobs held, and fetch each missing one from one peer.

An agent sends its peers the changes to its inventory, with a digest that reveals a lost packet. Nothing is
acknowledged: after a crash or a partition, the inventories differ and the difference is fetched again. Heartbeats,
membership records and the operator's stop order travel in the same packets.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from symphony_fl.exchange.replication import packets
from symphony_fl.exchange.replication.downloads import Downloads
from symphony_fl.exchange.replication.membership import Membership, elect_checkpoint
from symphony_fl.exchange.replication.packets import (
    CHECKPOINT,
    Blob,
    BlobId,
    CheckpointInfo,
    Chunk,
    Packet,
    Record,
    Status,
)
from symphony_fl.exchange.replication.records import MemberLog
from symphony_fl.refusals import Misdirected, Refusal, TooMany, UnknownSender

HEARTBEATS_PER_TIMEOUT = 4
MIN_CHUNK_BYTES = 8 << 10
MAX_UNMERGED_BYTES = 128 << 20


@dataclass(frozen=True)
class Terms:
    """The constants of a run's replication."""

    run: bytes  # 16-byte digest
    operator: str  # did:key that may stop the run
    span: int  # rounds after the checkpoint of which updates are stored
    max_update_bytes: int
    max_checkpoint_bytes: int
    founders: int = 0  # numbers below this need no join record; 0: all of the first roster
    window: int = 0  # rounds from one checkpoint to the next


@dataclass
class _Peer:
    offered: set[BlobId] = field(default_factory=set)  # the peer's inventory
    announced: set[BlobId] | None = None  # our inventory as the peer knows it
    counters: dict[int, int] = field(default_factory=dict)  # of the statuses that the peer has
    requests: list[tuple[BlobId, int]] = field(default_factory=list)  # ours, unanswered
    response: list[Chunk] = field(default_factory=list)  # to the peer's last request
    budget: int = packets.MAX_CHUNK_BYTES
    failures: int = 0  # requests that it answered badly or not at all
    resend: bool = False
    stopped: bool = False
    members: bytes = b""  # digest of its records
    notified: bytes = b""  # digest of our records in the last packet to it
    requested_at: float = -math.inf
    subscribed_until: float = -math.inf
    suspended_until: float = -math.inf


class Replicator:
    """One agent's side of the protocol. Not thread-safe.

    Parameters
    ----------
    key : the agent's private key
    roster : did:key by agent number
    counter : above that of any status that this agent signed before

    Attributes
    ----------
    keys : did:key by agent number, as last set; roster : those of the current members, joiners included
    is_pinned : whether joiners count only once their key is in `keys`
    log : the membership records
    status : this agent's own, set by the caller
    stop : the operator's verified stop order, or empty
    offers : by agent, further blobs that only this agent may fetch
    received : downloaded blobs, until the caller passes them to `publish` as merged
    rejections : counts by reason
    """

    def __init__(
        self,
        key: bytes,
        terms: Terms,
        roster: Mapping[int, str],
        members: Membership,
        downloads: Downloads,
        counter: int,
    ) -> None:
        self.terms = terms
        self.roster = self.keys = roster
        self.is_pinned = False
        self.log = MemberLog(terms.run, terms.operator, terms.founders or max(roster, default=0) + 1)
        self.members = members
        self.status = Status()
        self.stop = b""
        self.offers: Mapping[int, Mapping[BlobId, bytes]] = {}
        self.received: dict[BlobId, bytes] = {}
        self.rejections: Counter[str] = Counter()
        self._key = key
        self._downloads = downloads
        self._counter = counter
        self._blobs: Mapping[BlobId, Blob] = {}
        self._rejected: set[BlobId] = set()
        self._peers: dict[int, _Peer] = {}

    def publish(self, blobs: Mapping[BlobId, Blob], checkpoint: CheckpointInfo, merged: set[BlobId]) -> None:
        """Replace the blobs and the checkpoint that this agent offers to peers, and drop `merged` from `received`.

        Blobs in `merged` but not in `blobs` were invalid, and are not fetched again until the checkpoint or the
        membership changes. A new checkpoint also deletes the partial downloads of earlier rounds.
        """
        self._blobs = blobs
        self.received = {blob: data for blob, data in self.received.items() if blob not in merged}
        offered = set().union(*(peer.offered for peer in self._peers.values()))
        self._rejected = (self._rejected | merged).difference(blobs) & offered
        if checkpoint != self.status.checkpoint:
            self.status = self.status._replace(checkpoint=checkpoint)
            self._rejected.clear()
            self._downloads.discard_before(checkpoint.round)

    def set_keys(self, keys: Mapping[int, str]) -> None:
        """Set the known did:keys by agent id, rebuild `roster` from them and the records, and drop peers not in it.

        The roster holds the founders and joiners that are not revoked, or only this agent if it is revoked itself.
        """
        schedule = self.log.schedule
        joiners = self.log.list_joiners()
        candidates = keys if self.is_pinned else joiners | dict(keys)
        removed = schedule.removed
        agent_id = self.members.number
        self.keys = keys
        self.roster = {
            agent: did
            for agent, did in candidates.items()
            if agent == agent_id
            or (
                (agent < schedule.founders or agent in joiners)
                and agent not in removed
                and agent_id not in removed
            )
        }
        self._peers = {agent: peer for agent, peer in self._peers.items() if agent in self.roster}

    def add_records(
        self, records: Iterable[Record], sender: int | None = None, now: float | None = None
    ) -> None:
        """Merge membership records, and apply them to the roster at once. Raises Refusal.

        With `now`, new members are presumed alive from then on.
        """
        before = self.log.digest
        roster = self.roster
        try:
            for record in records:
                self.log.add(record, sender)
        finally:
            if self.log.digest != before:
                self._rejected.clear()
                self.set_keys(self.keys)
                if now is not None:
                    self.members.joined |= dict.fromkeys(self.roster.keys() - roster.keys(), now)

    def accept_stop(self, order: bytes) -> None:
        """Verify a stop order and start forwarding it. Raises Refusal."""
        packets.check_stop(order, self.terms.run, self.terms.operator)
        self.stop = order

    def list_alive(self, now: float) -> dict[int, Status]:
        """Return the statuses of the other live agents."""
        return self.members.list_alive(self.roster.keys() - {self.members.number}, now)

    def elect(self, now: float) -> CheckpointInfo:
        """Return the checkpoint to continue from, by a vote of the cohort's live agents (see `elect_checkpoint`).

        Until each agent has sent a heartbeat or timed out, return this agent's own. Late joiners that have not trained
        yet do not vote.
        """
        local = self.status.checkpoint
        alive = self.list_alive(now)
        if alive.keys() - self.members.heartbeats.keys():
            return local
        # Newcomers do not vote, or their empty checkpoints could outvote the members that hold the state.
        infos = [
            status.checkpoint
            for agent, status in alive.items()
            if status.cohort == self.status.cohort and not self.is_newcomer(agent, status.round)
        ]
        infos = [info for info in infos if info.blob not in self._rejected]
        if infos and self.is_newcomer(self.members.number, self.status.round):
            return max(infos, key=lambda info: (infos.count(info), info))
        return elect_checkpoint(local, infos)

    def is_newcomer(self, agent: int, round: int) -> bool:
        """Return whether an agent whose last round is `round` joined late and has not trained yet."""
        return not round and self.log.schedule.tenures.get(agent, (1, 0))[0] > 1

    def can_derive(self, checkpoint: CheckpointInfo) -> bool:
        """Return whether a checkpoint is the successor of this agent's, which it computes instead of downloading.

        False for a late joiner that has not trained yet, since it may lack updates that the checkpoint includes.
        """
        local = self.status.checkpoint
        follows = (checkpoint.round, checkpoint.parent) == (local.round + self.terms.window, local.digest)
        return follows and not self.is_newcomer(self.members.number, self.status.round)

    def list_missing(self, now: float) -> set[BlobId]:
        """Return the blobs that reachable peers offer and this agent has neither received nor rejected, and needs.

        It needs members' updates of the `span` rounds after its checkpoint, and the elected checkpoint unless it can
        compute that itself.
        """
        offers = [
            peer.offered for agent, peer in self._peers.items() if self.members.is_reachable(agent, now)
        ]
        unknown = set().union(*offers).difference(self._blobs, self.received, self._rejected)
        if not unknown:
            return unknown
        first = self.status.checkpoint.round
        elected = self.elect(now)
        return {
            blob
            for blob in unknown
            if (blob == elected.blob and not self.can_derive(elected))
            or (
                first < blob.round <= first + self.terms.span
                and self.log.schedule.counts(blob.author, blob.round)
            )
        }

    def receive(self, data: bytes, now: float) -> int | None:
        """Apply a signed packet's inventory, heartbeats, stop order, chunks and records, and queue the reply to it.

        `data` is a packet from a peer's `poll`.
        Return the sender's id, or None if it has left the roster or the packet was rejected. Rejections are counted in
        `rejections`, not raised. Completed downloads appear in `received`.
        """
        agent_ids = {did: agent for agent, did in self.roster.items()}
        try:
            did, packet = packets.open_packet(data, self.terms.run)
            if agent_ids.get(did) in (None, self.members.number):
                raise UnknownSender(f"{did} is not a peer in this run")
            if packet.recipient != self.members.number:
                raise Misdirected(f"the packet is addressed to agent {packet.recipient}")
            peer = self._peers.setdefault(agent_ids[did], _Peer())
            self.members.contacts[agent_ids[did]] = now
            self._read_inventory(peer, packet)
            self._read_statuses(peer, packet, agent_ids, now)
            if packet.subscribe:
                peer.subscribed_until = now + self.members.timeout
            if packet.stop and not self.stop:
                self.accept_stop(packet.stop)
            if packet.requests:
                peer.response = self._cut_chunks(agent_ids[did], packet)
            self._read_chunks(peer, packet.chunks, now)
            peer.members = packet.members
            self.add_records(packet.records, agent_ids[did], now)
        except Refusal as error:
            self.rejections[error.name] += 1
            return None
        return agent_ids[did] if agent_ids[did] in self.roster else None

    def poll(self, now: float) -> dict[int, bytes]:
        """Renew the heartbeat, assign downloads to peers, and return the signed packets that are due, by recipient.

        Their contents count as sent from now on.
        """
        self.members.tick(now)
        self._renew_status(now)
        selected = (self.members.select_peers(now) | self.offers.keys()) & self.roster.keys()
        for agent in selected:
            self._peers.setdefault(agent, _Peer())
        requests = self._assign_requests(now)
        due = {}
        for agent, peer in self._peers.items():
            if agent in selected or now < peer.subscribed_until or peer.response or agent in requests:
                packet = self._build_packet(agent, peer, agent in selected, requests.get(agent, []), now)
                if packet is not None:
                    due[agent] = packets.seal_packet(self._key, self.terms.run, packet)
        return due

    def _read_inventory(self, peer: _Peer, packet: Packet) -> None:
        """Apply a packet's changes to the blobs that the peer offers, and ask for a resend if the digest differs.

        If the peer asks for a resend itself, forget the announcements made to it. Raises TooMany for an oversized list.
        """
        offered = (set() if packet.reset else peer.offered).difference(packet.removed).union(packet.added)
        if (
            len(offered)
            > 2 * self.terms.span * len(self.keys.keys() | self.roster.keys()) + 1 + packets.MAX_CHANGES
        ):
            raise TooMany(f"the inventory lists too many blobs ({len(offered)})")
        peer.offered = offered
        peer.resend = packets.hash_inventory(offered) != packet.inventory
        if packet.resend:
            peer.announced = None
            peer.counters = {}

    def _read_statuses(self, peer: _Peer, packet: Packet, agent_ids: Mapping[str, int], now: float) -> None:
        """Verify and record a packet's heartbeats, and note that the peer has them. Unknown agents' are ignored."""
        for signed in packet.statuses:
            did, status = packets.open_status(signed, self.terms.run)
            agent = agent_ids.get(did)  # the peer may know of a newer roster
            if agent is not None and agent != self.members.number:
                self.members.record(agent, status, signed, now)
                peer.counters[agent] = max(status.counter, peer.counters.get(agent, 0))

    def _cut_chunks(self, agent: int, packet: Packet) -> list[Chunk]:
        """Return the chunks that answer a packet's requests, within its byte budget. Unknown blobs get size 0."""
        chunks = []
        budget = min(packet.budget, packets.MAX_CHUNK_BYTES)
        for blob, offset in packet.requests:
            data = self._blobs.get(blob) or self.offers.get(agent, {}).get(blob, b"")
            chunks.append(Chunk(blob, offset, len(data), data[offset : offset + budget]))
            budget -= len(chunks[-1].data)
            if not budget:
                break
        return chunks

    def _read_chunks(self, peer: _Peer, chunks: list[Chunk], now: float) -> None:
        """Store the chunks that were requested from a peer, and move completed blobs to `received`.

        A peer that sends corrupt data, or less than it could, gets no requests for one timeout. A fast reply doubles
        the peer's byte budget. Raises WrongState for a corrupt blob, or Oversized.
        """
        expected = [chunk for chunk in chunks if (chunk.blob, chunk.offset) in peer.requests]
        if not expected:
            return
        # A peer that sends corrupt data, or less than it could, is passed over for a while.
        peer.suspended_until = now + self.members.timeout
        peer.failures = peer.failures + 1
        pending = {blob for blob, _ in peer.requests}
        peer.requests = []
        for chunk in expected:
            if chunk.size:
                is_checkpoint = chunk.blob.author == CHECKPOINT
                limit = self.terms.max_checkpoint_bytes if is_checkpoint else self.terms.max_update_bytes
                if (data := self._downloads.add(chunk, limit)) is not None:
                    self.received[chunk.blob] = data
                    pending.discard(chunk.blob)
        if not pending & peer.offered or sum(len(chunk.data) for chunk in expected) >= peer.budget:
            peer.suspended_until = -math.inf
            peer.failures = peer.failures - 1
        if now - peer.requested_at < self.members.timeout / 8:
            peer.budget = min(2 * peer.budget, packets.MAX_CHUNK_BYTES)

    def _assign_requests(self, now: float) -> dict[int, list[tuple[BlobId, int]]]:
        """Record and return, by idle peer, (blob, offset) requests for missing blobs that no other was asked for.

        The oldest blobs go first. Requests expire after half a timeout, which quarters the peer's byte budget. Nothing
        is requested while more than `MAX_UNMERGED_BYTES` await merging.
        """
        missing = self.list_missing(now)
        assigned = {}
        for peer in self._peers.values():
            if peer.requests and now - peer.requested_at > self.members.timeout / 2:
                peer.requests = []
                peer.budget = max(peer.budget // 4, MIN_CHUNK_BYTES)
                peer.failures += 1
            missing.difference_update(blob for blob, _ in peer.requests)
        if not missing or sum(map(len, self.received.values())) > MAX_UNMERGED_BYTES:
            return {}
        # Reliable peers go first, and a download stays with its peer.
        for agent, peer in sorted(
            self._peers.items(), key=lambda item: (item[1].failures, -item[1].requested_at)
        ):
            if peer.requests or now < peer.suspended_until or not self.members.is_reachable(agent, now):
                continue
            if blobs := sorted(missing & peer.offered)[: packets.MAX_REQUESTS]:
                missing.difference_update(blobs)
                peer.requests = assigned[agent] = [
                    (blob, self._downloads.read_offset(blob)) for blob in blobs
                ]
                peer.requested_at = now
        return assigned

    def _renew_status(self, now: float) -> None:
        """Sign and record this agent's next heartbeat if one is due, or if more than its round has changed."""
        last = self.members.heartbeats.get(self.members.number)
        if last is not None and now - last.time < self.members.timeout / HEARTBEATS_PER_TIMEOUT:
            if self.status._replace(counter=last.status.counter, round=last.status.round) == last.status:
                return
        self._counter += 1
        status = self.status._replace(counter=self._counter)
        self.members.record(
            self.members.number, status, packets.seal_status(self._key, self.terms.run, status), now
        )

    def _build_packet(
        self, agent: int, peer: _Peer, subscribe: bool, requests: list[tuple[BlobId, int]], now: float
    ) -> Packet | None:
        """Build the next packet for a peer and mark its contents as sent, or return None if there is nothing to send.

        An unreachable peer gets no new inventory, membership records or other agents' heartbeats. `subscribe` asks the
        peer for its announcements.
        """
        reachable = self.members.is_reachable(agent, now)
        beats = [
            (author, beat)
            for author, beat in self.members.heartbeats.items()
            if (author != agent if reachable else author == self.members.number)
            and author in self.roster
            and beat.status.counter > peer.counters.get(author, 0)
            and now - beat.time < self.members.timeout
        ][: packets.MAX_STATUSES]
        reset = peer.announced is None
        announced = peer.announced or set()
        current = self._blobs.keys() | self.offers.get(agent, {}).keys() if reachable else announced
        added = sorted(current - announced)[: packets.MAX_CHANGES]
        removed = sorted(announced.difference(current))[: packets.MAX_CHANGES]
        has_orders = (bool(self.stop) and not peer.stopped) or peer.notified != self.log.digest
        if not (beats or added or removed or requests or peer.response or peer.resend or reset or has_orders):
            return None
        peer.announced = announced.difference(removed).union(added)
        peer.counters |= {author: beat.status.counter for author, beat in beats}
        packet = Packet(
            recipient=agent,
            subscribe=subscribe,
            resend=peer.resend,
            reset=reset,
            inventory=packets.hash_inventory(peer.announced),
            added=added,
            removed=removed,
            statuses=[beat.signed for _, beat in beats],
            requests=requests,
            budget=peer.budget if requests else 0,
            chunks=peer.response,
            stop=self.stop,
            members=self.log.digest,
            records=tuple(self.log.list_records()) if reachable and peer.members != self.log.digest else (),
        )
        peer.notified = self.log.digest
        peer.response = []
        peer.resend = False
        peer.stopped = bool(self.stop)
        return packet
