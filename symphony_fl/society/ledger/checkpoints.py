"""Signed statements about a log's state, in the formats of C2SP (c2sp.org/tlog-checkpoint, c2sp.org/tlog-cosignature).

A checkpoint says how many records a log has and the root of their Merkle tree, signed by the log's author. Its text is

    did:key:z6Mk...          the log's name: the did:key that its author began it with
    42                       records
    <root hash, base64>

A witness that has verified the log cosigns the same text with a timestamp.
"""

from __future__ import annotations

import base64
from dataclasses import dataclass

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

from symphony_fl.identity.did_key import (
    did_from_public_key,
    load_private_key,
    public_key_from_did,
    public_key_of,
)


@dataclass(frozen=True)
class Checkpoint:
    """A log's state, signed by its author.

    Attributes
    ----------
    log : did:key that names the log.
    size : the number of records.
    root : the root of their Merkle tree, 32 bytes.
    signature : 64 bytes, by the author's key at that size (`history.py`).
    """

    log: str
    size: int
    root: bytes
    signature: bytes

    @property
    def text(self) -> str:
        """The signed text."""
        return checkpoint_text(self.log, self.size, self.root)

    def is_signed_by(self, did: str) -> bool:
        """Return whether the given key signed this checkpoint."""
        return _is_valid_signature(did, self.signature, self.text.encode())


@dataclass(frozen=True)
class Cosignature:
    """A witness's signature of a log's state.

    Attributes
    ----------
    log, size, root : the same as in the checkpoint.
    witness : did:key.
    time : seconds since 1970, by the witness's clock.
    signature : 64 bytes.
    """

    log: str
    size: int
    root: bytes
    witness: str
    time: int
    signature: bytes

    @property
    def is_signed(self) -> bool:
        """Whether the witness signed it."""
        return _is_valid_signature(
            self.witness, self.signature, _build_cosigned_text(self.log, self.size, self.root, self.time)
        )


def checkpoint_text(log: str, size: int, root: bytes) -> str:
    """Format a checkpoint's three lines: the log's did:key, its number of records, and its Merkle root in base64."""
    return f"{log}\n{size}\n{base64.b64encode(root).decode()}\n"


def sign_checkpoint(private_key: bytes, log: str, size: int, root: bytes) -> Checkpoint:
    """Sign a checkpoint as the log's author, which must never sign two inconsistent ones.

    `log` is the did:key that names the log, and `root` the 32-byte Merkle root of its first `size` records.
    """
    signature = load_private_key(private_key).sign(checkpoint_text(log, size, root).encode())
    return Checkpoint(log, size, root, signature)


def cosign(private_key: bytes, seen: Checkpoint, time: int) -> Cosignature:
    """Sign, as a witness at the Unix time `time`, the newest checkpoint up to which a log was verified."""
    signature = load_private_key(private_key).sign(_build_cosigned_text(seen.log, seen.size, seen.root, time))
    witness = did_from_public_key(public_key_of(private_key))
    return Cosignature(seen.log, seen.size, seen.root, witness, time, signature)


def _build_cosigned_text(log: str, size: int, root: bytes, time: int) -> bytes:
    """Return the bytes that a witness signs: the C2SP cosignature header with `time`, then the checkpoint's text.

    `root` is the Merkle root of the log's first `size` records.
    """
    return f"cosignature/v1\ntime {time}\n{checkpoint_text(log, size, root)}".encode()


def _is_valid_signature(did: str, signature: bytes, message: bytes) -> bool:
    """Return whether `signature` is `did`'s Ed25519 signature of `message`. Raises IdentityError for a bad `did`."""
    try:
        Ed25519PublicKey.from_public_bytes(public_key_from_did(did)).verify(signature, message)
    except InvalidSignature:
        return False
    return True
