"""A log read from its beginning: how many records, their Merkle tree, and whose key signs for it by now.

An author that signs two checkpoints which do not continue each other has forked its log, as to tell two neighbours
different things. Both checkpoints together with a consistency proof show this to anyone. An honest author cannot be
accused so, since no other agent can sign its checkpoints. The proof is kept for good.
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
    """A log up to some record.

    Parameters
    ----------
    log : did:key that names it: its author's first key.
    """

    def __init__(self, log: str) -> None:
        self.log = log
        self.signer = log  # did:key whose signature checkpoints need from here on
        self.rotation = 0  # counter of the rotation that led to it
        self.tree = Tree()

    @property
    def size(self) -> int:
        """Records."""
        return self.tree.size

    def append(self, data: bytes) -> None:
        """Read one more record. A change of keys counts if the present key and the next one signed it."""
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
            self.signer, self.rotation = steps[0].new, steps[0].counter

    def check(self, checkpoint: Checkpoint) -> None:
        """That the author signed exactly this.

        Raises
        ------
        WrongHistory
            The checkpoint is of other records.
        BadSignature
            It is not signed by the key that speaks for the log here.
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
    nodes : consistency proof within `later`: what stood there when it was as long as `earlier`.
    """

    earlier: Checkpoint
    later: Checkpoint
    nodes: tuple[bytes, ...]

    def check(self, signers: Collection[str]) -> None:
        """Raise WrongHistory or BadSignature unless this proves a fork.

        Parameters
        ----------
        signers : did:keys that have spoken for the log, by the reader's own copy of it.
        """
        log, size = self.later.log, self.earlier.size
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
