"""Replay of a log, which yields its size, its Merkle tree and its current signing key, and proofs of forks.

An author that signs two inconsistent checkpoints has forked its log, for example to show two neighbours different
records. The two checkpoints and a consistency proof demonstrate this to anyone. An honest author cannot be framed,
since no other agent can sign its checkpoints. Proofs are stored permanently.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

from symphony_fl.identity.rotation import follow, read_rotations
from symphony_fl.refusals import BadSignature, Refusal
from symphony_fl.society.ledger.checkpoints import Checkpoint
from symphony_fl.society.ledger.merkle import Tree, earlier_root, leaf_hash
from symphony_fl.society.ledger.records import RotationRecord, decode, is_rotation
from symphony_fl.society.refusals import WrongHistory


class History:
    """The state of a log after a prefix of its records.

    Parameters
    ----------
    log : did:key that names it: its author's first key.
    """

    def __init__(self, log: str) -> None:
        self.log = log
        self.signer = log  # did:key that must sign checkpoints from here on
        self.rotation = 0  # counter of the rotation that led to it
        self.tree = Tree()

    @property
    def size(self) -> int:
        """The number of records."""
        return self.tree.size

    def append(self, data: bytes) -> None:
        """Replay one more record. A key rotation takes effect if the current and the next key both signed it.

        `data` is the serialized record, from `records.encode`.
        """
        self.tree.append(leaf_hash(data))
        if not is_rotation(data):
            return
        try:
            record = decode(data)
            assert isinstance(record, RotationRecord)
            steps = follow(self.signer, read_rotations(record.statement), self.rotation)
        except Refusal:
            return
        if steps:
            self.signer = steps[0].new
            self.rotation = steps[0].counter

    def check(self, checkpoint: Checkpoint) -> None:
        """Verify that the author signed exactly this state.

        Raises
        ------
        WrongHistory
            The checkpoint does not match these records.
        BadSignature
            It is not signed by the log's current key.
        """
        if (checkpoint.log, checkpoint.size, checkpoint.root) != (self.log, self.size, self.tree.root):
            raise WrongHistory(f"{self.log}: checkpoint {checkpoint.size} does not match these records")
        if not checkpoint.is_signed_by(self.signer):
            raise BadSignature(f"{self.log}: checkpoint {checkpoint.size} is not signed by {self.signer}")


@dataclass(frozen=True)
class Fork:
    """Proof that an author signed two histories.

    Attributes
    ----------
    earlier, later : checkpoints of one log; `later` is at least as long.
    nodes : consistency proof within `later`, which gives its root at the size of `earlier`.
    """

    earlier: Checkpoint
    later: Checkpoint
    nodes: tuple[bytes, ...]

    def check(self, signers: Collection[str]) -> None:
        """Raise WrongHistory or BadSignature unless this proves a fork.

        Parameters
        ----------
        signers : did:keys that have signed the log, according to the verifier's own copy.
        """
        log = self.later.log
        size = self.earlier.size
        if self.earlier.log != log or not 0 < size <= self.later.size:
            raise WrongHistory(f"{log}: a fork proof needs two checkpoints of the same log")
        try:
            root = earlier_root(self.nodes, size, self.later.size, self.later.root)
        except ValueError as error:
            raise WrongHistory(f"{log}: {error}") from None
        if root == self.earlier.root:
            raise WrongHistory(
                f"{log}: checkpoint {self.later.size} is consistent with checkpoint {size}, so there is no fork"
            )
        for checkpoint in (self.earlier, self.later):
            if not any(checkpoint.is_signed_by(did) for did in signers):
                raise BadSignature(f"{log}: checkpoint {checkpoint.size} is not signed by the log's author")
