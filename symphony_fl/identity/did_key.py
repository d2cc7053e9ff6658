"""An agent's identity: an Ed25519 key pair, named by the did:key of its public key.

did:key (W3C Credentials Community Group, "The did:key Method v0.9"): `did:key:z` + base58btc of the multicodec
prefix 0xed01 and the 32 bytes of the public key. The name is the key, so no authority assigns names.
"""

from __future__ import annotations

import base58
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat, PublicFormat

_ED25519_PREFIX = b"\xed\x01"
_DID_PREFIX = "did:key:z"
KEY_BYTES = 32


class IdentityError(ValueError):
    """A key or a did:key that is not well formed."""


def generate_private_key() -> bytes:
    """Generate a private key, 32 raw bytes, from the operating system's randomness."""
    return Ed25519PrivateKey.generate().private_bytes(Encoding.Raw, PrivateFormat.Raw, NoEncryption())


def load_private_key(raw: bytes) -> Ed25519PrivateKey:
    """Load a signing key from 32 raw bytes. Raises IdentityError for any other length."""
    if len(raw) != KEY_BYTES:
        raise IdentityError(f"a private key must have {KEY_BYTES} bytes, got {len(raw)}")
    return Ed25519PrivateKey.from_private_bytes(raw)


def public_key_of(private_key: bytes) -> bytes:
    """Return a private key's public key, 32 raw bytes."""
    return load_private_key(private_key).public_key().public_bytes(Encoding.Raw, PublicFormat.Raw)


def did_from_public_key(public_key: bytes) -> str:
    """Return the did:key of an Ed25519 public key of 32 raw bytes."""
    if len(public_key) != KEY_BYTES:
        raise IdentityError(f"a public key must have {KEY_BYTES} bytes, got {len(public_key)}")
    return "did:key:" + multibase(_ED25519_PREFIX + public_key)


def multibase(data: bytes) -> str:
    """Encode data as "z" plus base58btc."""
    return "z" + base58.b58encode(data).decode()


def public_key_from_did(did: str) -> bytes:
    """Decode an Ed25519 did:key to its 32 raw bytes.

    Raises
    ------
    IdentityError
        Another method, another kind of key, or a character outside base58btc.
    """
    if not did.startswith(_DID_PREFIX) or len(did) > len(_DID_PREFIX) + 64:
        raise IdentityError(f"not an Ed25519 did:key: {did[:80]!r}")
    try:
        raw = base58.b58decode(did.removeprefix(_DID_PREFIX))
    except ValueError:
        raise IdentityError(f"not base58btc: {did[:80]!r}") from None
    if len(raw) != KEY_BYTES + 2 or not raw.startswith(_ED25519_PREFIX):
        raise IdentityError(f"not an Ed25519 did:key: {did[:80]!r}")
    if did_from_public_key(raw[2:]) != did:  # the decoder ignores trailing whitespace
        raise IdentityError(f"not in canonical form: {did[:80]!r}")
    return raw[2:]
