"""Neighbours keep copies of each other's logs, witness them, and find forks (sans-IO: no clock, no socket, no chance).

Each message says what its sender holds of every log, and brings what the receiver lacked by its own last message. So do
van Renesse et al., "Efficient Reconciliation and Flow Control for Anti-Entropy Protocols" (2008). So copies agree after
any loss and after a partition, and nothing is sent twice for long.

An agent that writes to a log's author cosigns the newest state it has followed that log to. Other agents get these
cosignatures with the log's next records.

If two copies of a log had different roots at one size, the holder of the longer copy sends a consistency proof.
Together with the checkpoint of the other copy it proves a fork. The proof is kept and passed on, and its holders take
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
"""Of records in one message; one more step from checkpoint to checkpoint may go beyond it."""
MAX_COSIGNATURES = 8
"""Of one log in one message."""
MAX_REREADINGS = 8
"""Logs that are read from their beginning for one message, since the neighbour stands between two checkpoints."""


class LedgerGossip:
    """One agent's side of it.

    Parameters
    ----------
    ledger : the agent's.
    private_key : the agent's, 32 raw bytes: a witness signs.
    authors : did:keys whose logs are copied.
    """

    def __init__(self, ledger: Ledger, private_key: bytes, authors: Collection[str]) -> None:
        self.ledger = ledger
        self.authors = authors
        self.refused: Counter[str] = Counter()  # by name of the refusal, since the agent began
        self._key = private_key

    def receive(self, peer: str, data: bytes) -> None:
        """Take a message that a neighbour, a did:key, brought. What is refused is counted by name."""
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
                    self._take(item)
                except Refusal as error:  # raised before anything of the item is written
                    self.refused[error.name] += 1

    def message_for(self, peer: str, now: float) -> bytes:
        """What that neighbour is to be told. now: seconds since 1970."""
        return pack_message(self._compose(peer, int(now)))

    # --- what came

    def _take(self, item: Fork | Dispute | Part | Cosignature) -> None:
        """Raises Refusal."""
        if isinstance(item, Fork):
            self.ledger.keep_fork(item)
        elif isinstance(item, Dispute):
            mine = self.ledger.checkpoint_at(item.checkpoint.log, item.size)
            if mine is not None:
                self.ledger.keep_fork(Fork(mine, item.checkpoint, item.nodes))
        elif isinstance(item, Part):
            self._admit(item)
            self.ledger.extend(item.start, item.records, item.checkpoint)
        elif item.witness not in self.authors:  # or any number of made-up witnesses would be kept
            raise UnknownSender(f"{item.log}: cosigned by unknown witness {item.witness}")
        elif item.log in self.ledger.logs():
            self.ledger.keep_cosignature(item)

    def _admit(self, part: Part) -> None:
        """A new log is taken if its author is known, by the key that names the log or by the one that signs it now, and
        has no other log."""
        log = part.checkpoint.log
        if log in self.authors or log in self.ledger.logs():
            return
        history = History(log)
        for data in part.records:
            history.append(data)
        signers = {self.ledger.history(other).signer for other in self.ledger.logs()}
        if part.start or history.signer not in self.authors or history.signer in signers:
            raise UnknownSender(f"{log}: not the log of a known agent")

    # --- what goes

    def _compose(self, peer: str, now: int) -> Message:
        """For a neighbour, by what it said last that it holds."""
        said = self.ledger.holdings_of(peer)
        known = {one.log: one for one in unpack_message(said).holdings} if said else {}
        holdings: list[Holding] = []
        parts: list[Part] = []
        seen: list[Cosignature] = []
        disputes: list[Dispute] = []
        forks: list[Fork] = []
        room, rereadings = PART_BYTES, MAX_REREADINGS
        for log in self.ledger.logs():
            history, fork = self.ledger.history(log), self.ledger.fork(log)
            hint = sender_hint(public_key_from_did(log))
            root = history.tree.root[:ROOT_HINT_BYTES]
            holdings.append(Holding(hint, history.size, root, fork is not None))
            theirs = known.get(hint, Holding(hint, 0, b"", False))
            if fork is not None:
                if not theirs.forked and len(forks) < MAX_FORKS:
                    forks.append(fork)
                continue
            newest = self.ledger.checkpoint_at(log, history.size)
            if newest is None or theirs.forked or theirs.size > history.size:
                continue
            if history.signer == peer:
                seen.insert(0, cosign(self._key, newest, now))  # where there are too many, it is not left out
            if theirs.size and self.ledger.checkpoint_at(log, theirs.size) is None:
                rereadings -= 1
                if rereadings < 0:
                    continue
            if theirs.size and self.ledger.root_at(log, theirs.size)[:ROOT_HINT_BYTES] != theirs.root:
                if len(disputes) < MAX_FORKS:
                    disputes.append(self._dispute(theirs.size, newest))
            elif theirs.size < history.size and room > 0:
                parts.append(self._part(log, theirs.size, room))
                room -= size_of(parts[-1].records)
                witnesses = sorted(self.ledger.cosignatures(log), key=lambda one: -one.size)
                seen += witnesses[:MAX_COSIGNATURES]
        return Message(tuple(holdings), tuple(parts), tuple(seen[:MAX_LISTED]), tuple(disputes), tuple(forks))

    def _part(self, log: str, start: int, room: int) -> Part:
        """Records from `start` on, up to the last checkpoint that `room` bytes reach, or to the next one."""
        records: list[bytes] = []
        end: Checkpoint | None = None
        for checkpoint in self.ledger.checkpoints(log, start, MAX_LISTED):
            step = self.ledger.records(log, start + len(records), checkpoint.size)
            room -= size_of(step)
            if end is not None and room < 0:
                break
            records += step
            end = checkpoint
        assert end is not None  # a log ends at a checkpoint
        return Part(start, tuple(records), end)

    def _dispute(self, size: int, newest: Checkpoint) -> Dispute:
        leaves = [leaf_hash(data) for data in self.ledger.records(newest.log)]
        return Dispute(size, newest, tuple(consistency_proof(leaves, size)))
