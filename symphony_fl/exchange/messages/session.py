"""A run's wire settings, a receiver's acceptance criteria, and the decoded update."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

import numpy as np

from symphony_fl.exchange.codecs.codec import Codec
from symphony_fl.exchange.flat import DIGEST_BYTES
from symphony_fl.exchange.messages.header import HEADER_LIMIT, KINDS, RewardReport
from symphony_fl.exchange.selection.selection import Selection
from symphony_fl.identity.signatures import SIGNATURE_BYTES

LENGTH_BYTES = 2


def hash_run(name: str, identity: str) -> bytes:
    """Return the digest that binds signatures to a run, from its name and its recipe's identity."""
    return hashlib.sha256(f"{name}\0{identity}".encode()).digest()[:DIGEST_BYTES]


@dataclass(frozen=True)
class Session:
    """The wire settings shared by all agents of a run.

    Attributes
    ----------
    run, base, layout : 16-byte digests of the run, of the base model's weights, of the adapter's layout.
    kind : a key of `header.KINDS`; a rule's `kind`.
    selection : the sparsifier, which also holds P.
    codec : the value codec.
    foreign_bytes : the size limit of other cohorts' envelopes.
    """

    run: bytes
    base: bytes
    layout: bytes
    kind: str
    selection: Selection
    codec: Codec
    foreign_bytes: int = 0

    def __post_init__(self) -> None:
        for name in ("run", "base", "layout"):
            if len(getattr(self, name)) != DIGEST_BYTES:
                raise ValueError(f"{name}: a digest of {DIGEST_BYTES} bytes is needed")
        if self.kind not in KINDS:
            raise ValueError(f"kind={self.kind!r}: must be one of {', '.join(KINDS)}")

    @property
    def max_bytes(self) -> int:
        """The maximum size of an envelope in this session."""
        size = self.selection.size
        indices = 0 if self.selection.shared else 5 * size + 64
        own = LENGTH_BYTES + HEADER_LIMIT + SIGNATURE_BYTES + indices + self.codec.nbytes(size)
        return max(own, self.foreign_bytes)


@dataclass(frozen=True)
class Expectation:
    """The criteria by which a receiver accepts envelopes.

    Attributes
    ----------
    session : the run's wire settings.
    senders : the did:keys of the agents from whom updates may come.
    newest : per sender the newest round that was accepted; absent before the first.
    missing : per sender older rounds that may still come, for rules that forward (empty for the others).
    max_round : the highest round that the run can have reached.
    mixed : whether the run has adapters of other shapes, whose updates are read for their reports only.
    replaced : rotated did:key -> (current did:key, last round in which the old key is valid). Old keys are also in
        `senders`.
    """

    session: Session
    senders: Collection[str]
    newest: Mapping[str, int] = field(default_factory=dict)
    missing: Mapping[str, set[int]] = field(default_factory=dict)
    max_round: int = 1 << 20
    mixed: bool = False
    replaced: Mapping[str, tuple[str, int]] = field(default_factory=dict)

    def accepted(self, update: Update) -> None:
        """Remove an update's round from its sender's `missing` rounds, and add the rounds that it skipped.

        Those can then follow in the same batch. Does nothing for a sender not in `missing`. Call it before advancing
        `newest`, which is left to the caller.
        """
        missing = self.missing.get(update.sender)
        if missing is not None:
            missing.update(range(self.newest.get(update.sender, -1) + 1, update.round))
            missing.discard(update.round)


@dataclass(frozen=True)
class Update:
    """An agent's update after a round, as receivers decode it.

    Attributes
    ----------
    sender : the sender's current did:key.
    round : the sender's round.
    kind : a key of `header.KINDS`.
    indices : int64 [k], ascending.
    values : float32 [k], after coding and decoding.
    adapter : 16-byte digest of the sender's adapter when it sealed.
    rewards : the sender's self-reported rewards.
    heard : 4 bytes of a digest of the updates that the sender received for an earlier round; 0 for none.
        Runs without a coordinator compare inventories instead, and send the stamp of `mesh/pace.py` here.
    is_foreign : whether it is for another model or layout, so that its indices and values were not read.
    """

    sender: str
    round: int
    kind: str
    indices: np.ndarray
    values: np.ndarray
    adapter: bytes
    rewards: tuple[RewardReport, ...]
    heard: int = 0
    is_foreign: bool = False
