"""Replication and witnessing of logs between neighbours, with fork detection. Sans-IO.

Each message lists its sender's state of every log, and carries the records that the receiver lacked according to its
last message, as in van Renesse et al., "Efficient Reconciliation and Flow Control for Anti-Entropy Protocols" (2008).
Copies therefore converge after any loss or partition, and duplicates soon stop.

An agent that writes to a log's author cosigns the newest state of that log that it has verified. Other agents receive
these cosignatures with the log's next records.

If two copies of a log have different roots at one size, the holder of the longer copy sends a consistency proof.
Together with the other copy's checkpoint, it proves a fork. The proof is stored and forwarded, and its holders accept
no further records of that log.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection

from symphony_fl.identity.did_key import public_key_from_did
from symphony_fl.identity.signatures import sender_hint
from symphony_fl.refusals import Refusal, UnknownSender
from symphony_fl.society.ledger.checkpoints import Checkpoint, Cosignature, cosign
from symphony_fl.society.ledger.history import Fork, History
from symphony_fl.society.ledger.merkle import consistency_proof, leaf_hash
from symphony_fl.society.ledger.store import Ledger, size_of
from symphony_fl.society.ledger.wire import (
    MAX_FORKS,
    MAX_LISTED,
    ROOT_HINT_BYTES,
    Dispute,
    Holding,
    Message,
    Part,
    pack_holdings,
    pack_message,
    unpack_message,
)

PART_BYTES = 64 << 10
"""The budget for records in one message. The records of a single checkpoint may exceed it."""
MAX_COSIGNATURES = 8
"""The maximum number of cosignatures per log in one message."""
MAX_REREADINGS = 8
"""The maximum number of logs replayed for one message, for a neighbour whose copy ends between two checkpoints."""


class LedgerGossip:
    """One agent's side of ledger replication.

    Parameters
    ----------
    ledger : the agent's ledger.
    private_key : the agent's key, 32 raw bytes, for cosigning.
    authors : did:keys whose logs are copied.
    """

    def __init__(self, ledger: Ledger, private_key: bytes, authors: Collection[str]) -> None:
        self.ledger = ledger
        self.authors = authors
        self.refused: Counter[str] = Counter()  # cumulative rejections by error name
        self._key = private_key

    def receive(self, peer: str, data: bytes) -> None:
        """Store a neighbour's reported log states, and its valid records, cosignatures and fork proofs, atomically.

        `peer` is its did:key, and `data` the output of `wire.pack_message`.
        An invalid message or item is skipped and counted by name, not raised.
        """
        try:
            message = unpack_message(data)
        except Refusal as error:
            self.refused[error.name] += 1
            return
        items: tuple[Fork | Dispute | Part | Cosignature, ...]
        items = (*message.forks, *message.disputes, *message.parts, *message.cosignatures)
        with self.ledger.transaction():
            self.ledger.keep_holdings(peer, pack_holdings(message.holdings))
            for item in items:
                try:
                    self._store_item(item)
                except Refusal as error:  # raised before anything of the item is written
                    self.refused[error.name] += 1

    def message_for(self, peer: str, now: float) -> bytes:
        """Serialize this ledger's log states, with the records and proofs that the neighbour `peer` last lacked.

        The neighbour's own log is cosigned with the Unix time `now`.
        """
        return pack_message(self._build_message(peer, int(now)))

    # --- receiving

    def _store_item(self, item: Fork | Dispute | Part | Cosignature) -> None:
        """Verify and store a fork proof, records or a cosignature. A dispute becomes a fork proof with the local copy.

        Raises Refusal before writing anything.
        """
        if isinstance(item, Fork):
            self.ledger.keep_fork(item)
        elif isinstance(item, Dispute):
            local = self.ledger.checkpoint_at(item.checkpoint.log, item.size)
            if local is not None:
                self.ledger.keep_fork(Fork(local, item.checkpoint, item.nodes))
        elif isinstance(item, Part):
            self._check_new_log(item)
            self.ledger.extend(item.start, item.records, item.checkpoint)
        elif item.witness not in self.authors:  # otherwise invented witnesses could fill the store
            raise UnknownSender(f"{item.log}: cosigned by unknown witness {item.witness}")
        elif item.log in self.ledger.logs():
            self.ledger.keep_cosignature(item)

    def _check_new_log(self, part: Part) -> None:
        """Raise UnknownSender for a new log, unless its first or current key is a known author without another log."""
        log = part.checkpoint.log
        if log in self.authors or log in self.ledger.logs():
            return
        history = History(log)
        for data in part.records:
            history.append(data)
        signers = {self.ledger.history(other).signer for other in self.ledger.logs()}
        if part.start or history.signer not in self.authors or history.signer in signers:
            raise UnknownSender(f"{log}: not the log of a known agent")

    # --- sending

    def _build_message(self, peer: str, now: int) -> Message:
        """Build a message from the difference between the ledger and the neighbour's last reported holdings."""
        reported = self.ledger.holdings_of(peer)
        peer_holdings = {one.log: one for one in unpack_message(reported).holdings} if reported else {}
        holdings: list[Holding] = []
        parts: list[Part] = []
        cosignatures: list[Cosignature] = []
        disputes: list[Dispute] = []
        forks: list[Fork] = []
        bytes_left = PART_BYTES
        rereadings = MAX_REREADINGS
        for log in self.ledger.logs():
            history = self.ledger.history(log)
            fork = self.ledger.fork(log)
            hint = sender_hint(public_key_from_did(log))
            root = history.tree.root[:ROOT_HINT_BYTES]
            holdings.append(Holding(hint, history.size, root, fork is not None))
            peer_holding = peer_holdings.get(hint, Holding(hint, 0, b"", False))
            if fork is not None:
                if not peer_holding.forked and len(forks) < MAX_FORKS:
                    forks.append(fork)
                continue
            newest = self.ledger.checkpoint_at(log, history.size)
            if newest is None or peer_holding.forked or peer_holding.size > history.size:
                continue
            if history.signer == peer:
                cosignatures.insert(
                    0, cosign(self._key, newest, now)
                )  # first, so that truncation cannot drop it
            if peer_holding.size and self.ledger.checkpoint_at(log, peer_holding.size) is None:
                rereadings -= 1
                if rereadings < 0:
                    continue
            if (
                peer_holding.size
                and self.ledger.root_at(log, peer_holding.size)[:ROOT_HINT_BYTES] != peer_holding.root
            ):
                if len(disputes) < MAX_FORKS:
                    disputes.append(self._build_dispute(peer_holding.size, newest))
            elif peer_holding.size < history.size and bytes_left > 0:
                parts.append(self._build_part(log, peer_holding.size, bytes_left))
                bytes_left -= size_of(parts[-1].records)
                witnesses = sorted(self.ledger.cosignatures(log), key=lambda one: -one.size)
                cosignatures += witnesses[:MAX_COSIGNATURES]
        return Message(
            tuple(holdings), tuple(parts), tuple(cosignatures[:MAX_LISTED]), tuple(disputes), tuple(forks)
        )

    def _build_part(self, log: str, start: int, bytes_left: int) -> Part:
        """Return records from `start` to the last checkpoint within `bytes_left`, or at least to the next one."""
        records: list[bytes] = []
        end: Checkpoint | None = None
        for checkpoint in self.ledger.checkpoints(log, start, MAX_LISTED):
            step = self.ledger.records(log, start + len(records), checkpoint.size)
            bytes_left -= size_of(step)
            if end is not None and bytes_left < 0:
                break
            records += step
            end = checkpoint
        assert end is not None  # a log ends at a checkpoint
        return Part(start, tuple(records), end)

    def _build_dispute(self, size: int, newest: Checkpoint) -> Dispute:
        """Build a consistency proof from `size` records to `newest`, for a neighbour with another root at that size."""
        leaves = [leaf_hash(data) for data in self.ledger.records(newest.log)]
        return Dispute(size, newest, tuple(consistency_proof(leaves, size)))
