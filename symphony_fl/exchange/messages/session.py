"""What both ends of an edge agree on, what a receiver is ready to open, and what comes out."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

import numpy as np

from symphony_fl.aliases import accept_old_keyword, warn_deprecated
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
    """What both ends of an edge agree on before anything travels; the same on every agent of a run.

    Attributes
    ----------
    run, base, layout : 16-byte digests of the run, of the base model's weights, of the adapter's layout.
    kind : a key of `header.KINDS`; a rule's `kind`.
    selection : which entries travel; knows P.
    codec : how values travel.
    """

    run: bytes
    base: bytes
    layout: bytes
    kind: str
    selection: Selection
    codec: Codec

    def __post_init__(self) -> None:
        for name in ("run", "base", "layout"):
            if len(getattr(self, name)) != DIGEST_BYTES:
                raise ValueError(f"{name}: a digest of {DIGEST_BYTES} bytes is needed")
        if self.kind not in KINDS:
            raise ValueError(f"kind={self.kind!r}: must be one of {', '.join(KINDS)}")

    @property
    def max_bytes(self) -> int:
        """No envelope under these terms is longer."""
        size = self.selection.size
        indices = 0 if self.selection.shared else 5 * size + 64
        return LENGTH_BYTES + HEADER_LIMIT + SIGNATURE_BYTES + indices + self.codec.nbytes(size)


@accept_old_keyword("terms", "session")
@dataclass(frozen=True)
class Expectation:
    """What an agent is ready to open.

    Attributes
    ----------
    session : of the run.
    senders : the did:keys of the agents from whom updates may come.
    newest : per sender the newest round that was accepted; none yet where absent.
    missing : per sender older rounds that may still come, for rules that forward (empty for the others).
    max_round : the highest round that the run can have reached.
    mixed : the run has adapters of other shapes; their updates are read for what their senders report, without entries.
    replaced : did:key that its holder has replaced -> (the present one, the newest round of which the old one counts);
        among `senders`, too.
    """

    session: Session
    senders: Collection[str]
    newest: Mapping[str, int] = field(default_factory=dict)
    missing: Mapping[str, set[int]] = field(default_factory=dict)
    max_round: int = 1 << 20
    mixed: bool = False
    replaced: Mapping[str, tuple[str, int]] = field(default_factory=dict)

    @property
    def terms(self) -> Session:
        """Deprecated name of `session`."""
        warn_deprecated("Expectation.terms", "Expectation.session")
        return self.session

    def accepted(self, update: Update) -> None:
        """Note an update that is not among the newest yet: older ones of its sender may follow in the same mail."""
        missing = self.missing.get(update.sender)
        if missing is not None:
            missing.update(range(self.newest.get(update.sender, -1) + 1, update.round))
            missing.discard(update.round)


@dataclass(frozen=True)
class Update:
    """What an agent shares after a round, as everyone sees it.

    Attributes
    ----------
    sender : did:key, the present one.
    round : the sender's.
    kind : a key of `header.KINDS`.
    indices : int64 [k], ascending.
    values : float32 [k], after coding and decoding.
    adapter : 16-byte digest of the sender's adapter when it sealed.
    rewards : what the sender reports to have earned.
    heard : 4 bytes of a digest over what the sender had heard of an earlier round; 0 for none.
    """

    sender: str
    round: int
    kind: str
    indices: np.ndarray
    values: np.ndarray
    adapter: bytes
    rewards: tuple[RewardReport, ...]
    heard: int = 0
