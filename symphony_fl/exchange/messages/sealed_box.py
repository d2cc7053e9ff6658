"""Sealed boxes: an agent's messages for one neighbour, encrypted end to end.

    box = version (1 byte) | hint of the recipient (4) | nonce: sequence (4, big-endian), random (8)
        | messages, encrypted by ChaCha20-Poly1305 | tag (16)

The key is HKDF-SHA256 of the X25519 secret of the two agents (`key_agreement.py`) with the run, the sender and the
recipient as its context. A box of another run or another sender, for another recipient, or sent back along its own
edge is under another key. The sequence number is part of the nonce, so the tag authenticates it, and the receiver uses
it to tell which boxes are new. Relabelling, repeating or reordering boxes changes nothing. The box does not name its
sender: the carrier's label says whose key to try, and a wrong label fails as a forgery does.

A box holds envelopes and task messages as their authors signed them, so a neighbour that forwards one cannot change
it either. Overhead: 33 bytes per box, and 3 to 5 per message. Keys last as long as the identities: only rotating them
(`rotation.py`) gives forward secrecy. A carrier still sees the sender, recipient, size and time of each box.
"""

from __future__ import annotations

import hashlib
import os
from collections.abc import Sequence

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import ChaCha20Poly1305
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from symphony_fl import refusals
from symphony_fl.exchange.flat import DIGEST_BYTES
from symphony_fl.exchange.messages.bundle import pack_bundle, unpack_bundle
from symphony_fl.exchange.messages.header import ROUND_LIMIT
from symphony_fl.identity.did_key import IdentityError, public_key_from_did, public_key_of
from symphony_fl.identity.key_agreement import shared_secret

VERSION = 0xE1
"""No envelope begins with this byte, since its header would be too long, and no task message does."""
VERSIONS = range(0xE0, 0xF0)
"""First bytes reserved for this and later versions of sealed boxes."""
HINT_BYTES = 4
SEQUENCE_BYTES = 4
NONCE_BYTES = 12
TAG_BYTES = 16
HEAD_BYTES = 1 + HINT_BYTES
OVERHEAD = HEAD_BYTES + NONCE_BYTES + TAG_BYTES
MAX_PIECES = 4096
PARCEL_LIMIT = 256 << 20  # maximum size in bytes, equal to the mailbox's limit

_DOMAIN = b"symphony-fl/parcel/1\0"


class SealedBoxes:
    """Encrypt messages for neighbours and decrypt theirs.

    Parameters
    ----------
    run : 16-byte digest of the run.
    private_key : the agent's Ed25519 private key, 32 raw bytes.
    """

    def __init__(self, run: bytes, private_key: bytes) -> None:
        if len(run) != DIGEST_BYTES:
            raise ValueError(f"run: a digest of {DIGEST_BYTES} bytes is needed")
        self._run = run
        self._private_key = private_key
        self._public_key = public_key_of(private_key)
        self._secrets: dict[bytes, bytes] = {}  # cache of X25519 secrets by public key

    def seal(self, recipient: str, sequence: int, pieces: Sequence[bytes]) -> bytes:
        """Encrypt messages for one neighbour.

        Parameters
        ----------
        recipient : did:key.
        sequence : above that of every earlier box on this edge, below 2^31.
        pieces : envelopes and task messages, at most 4096.

        Raises
        ------
        IdentityError
            No key agreement with that recipient is possible.
        ValueError
            The sequence number is out of range, or there are too many messages or bytes.
        """
        if not 0 <= sequence < ROUND_LIMIT or len(pieces) > MAX_PIECES:
            raise ValueError(
                f"the sequence number ({sequence}) or message count ({len(pieces)}) is out of range"
            )
        peer_key = public_key_from_did(recipient)
        plain = pack_bundle({str(index): message for index, message in enumerate(pieces)})
        if len(plain) + OVERHEAD > PARCEL_LIMIT:
            raise ValueError(
                f"the encrypted message has {len(plain) + OVERHEAD} bytes; the limit is {PARCEL_LIMIT}"
            )
        head = bytes([VERSION]) + _hash_recipient(peer_key)
        # An interrupted round is sealed again with the same sequence number, so eight random bytes keep nonces unique.
        nonce = sequence.to_bytes(SEQUENCE_BYTES, "big") + os.urandom(NONCE_BYTES - SEQUENCE_BYTES)
        cipher = self._derive_cipher(peer_key, sender=self._public_key, recipient=peer_key)
        return head + nonce + cipher.encrypt(nonce, plain, head)

    def open(self, data: bytes, sender: str, most: int) -> tuple[int, list[bytes]]:
        """Decrypt a box from `sender` to (sequence number, messages). The caller must check for replays.

        Parameters
        ----------
        sender : the claimed sender's did:key.
        most : the highest valid sequence number.

        Raises
        ------
        Refusal
            One of `SEALED_BOX_REFUSALS`. No input raises anything else.
        """
        if len(data) > PARCEL_LIMIT:
            raise refusals.Oversized(f"the message has {len(data)} bytes; the limit is {PARCEL_LIMIT}")
        if data[:1] != bytes([VERSION]):
            if data and data[0] in VERSIONS:
                raise refusals.WrongVersion(
                    f"the encrypted message has version {data[0]:#x}, expected {VERSION:#x}"
                )
            raise refusals.NotSealed("the message is not encrypted, but this run requires encryption")
        if len(data) < OVERHEAD:
            raise refusals.Truncated(f"the message is too short ({len(data)} bytes)")
        head = data[:HEAD_BYTES]
        nonce = data[HEAD_BYTES : HEAD_BYTES + NONCE_BYTES]
        if head[1:] != _hash_recipient(self._public_key):
            raise refusals.Misdirected("the message is encrypted for another agent")
        try:
            peer_key = public_key_from_did(sender)
            cipher = self._derive_cipher(peer_key, sender=peer_key, recipient=self._public_key)
            plain = cipher.decrypt(nonce, data[HEAD_BYTES + NONCE_BYTES :], head)
        except IdentityError as error:
            raise refusals.WrongPeer(str(error)) from None
        except InvalidTag:
            raise refusals.BadSeal(
                f"the message was not encrypted by {sender} for this agent and this run"
            ) from None
        sequence = int.from_bytes(nonce[:SEQUENCE_BYTES], "big")
        if sequence > most:
            raise refusals.FromTheFuture(
                f"encrypted message {sequence} is for a future round; expected at most {most}"
            )
        return sequence, list(unpack_bundle(plain, MAX_PIECES).values())

    def _derive_cipher(self, peer_key: bytes, *, sender: bytes, recipient: bytes) -> ChaCha20Poly1305:
        """Return the cipher for one direction between two public keys in this run. `peer_key` is the other agent's.

        `sender` and `recipient` are this agent's public key and `peer_key`, in the message's direction.
        The shared secret is cached. Raises IdentityError if key agreement fails.
        """
        secret = self._secrets.get(peer_key)
        if secret is None:
            secret = self._secrets[peer_key] = shared_secret(self._private_key, peer_key)
        context = _DOMAIN + self._run + sender + recipient
        return ChaCha20Poly1305(HKDF(SHA256(), length=32, salt=None, info=context).derive(secret))


def _hash_recipient(public_key: bytes) -> bytes:
    """Return a key hint, which is trusted only to distinguish a misdirected box from a forged one."""
    return hashlib.sha256(public_key).digest()[:HINT_BYTES]
