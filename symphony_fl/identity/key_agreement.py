"""Derivation of an agent's X25519 encryption keys from its Ed25519 identity.

The two curves are birationally equivalent (RFC 7748, section 4.1): u = (1 + y) / (1 - y) takes an Ed25519 public key
to the X25519 public key of the same secret scalar, as the did:key method itself derives a `keyAgreement`. So a
neighbour's did:key *is* its encryption key: no second key has to be distributed, signed or stored, or could be
swapped by a relay. One key pair may serve signatures and key agreement where the key derivation binds both public
keys, as ours does: Thormarker, "On using the same key pair for Ed25519 and an X25519 based KEM" (2021).
"""

from __future__ import annotations

import hashlib

from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey, X25519PublicKey

from symphony_fl.identity.did_key import KEY_BYTES, IdentityError

_FIELD = 2**255 - 19


def agreement_private_key(private_key: bytes) -> X25519PrivateKey:
    """Convert a 32-byte Ed25519 private key to X25519, using the scalar of RFC 8032, section 5.1.5."""
    if len(private_key) != KEY_BYTES:
        raise IdentityError(f"a private key must have {KEY_BYTES} bytes, got {len(private_key)}")
    return X25519PrivateKey.from_private_bytes(hashlib.sha512(private_key).digest()[:KEY_BYTES])


def agreement_public_key(public_key: bytes) -> X25519PublicKey:
    """Convert a 32-byte Ed25519 public key to X25519.

    Raises
    ------
    IdentityError
        The key has the wrong length, is not canonical, or is the neutral element.
    """
    if len(public_key) != KEY_BYTES:
        raise IdentityError(f"a public key must have {KEY_BYTES} bytes, got {len(public_key)}")
    # The highest bit is the sign of x, which u ignores.
    y = int.from_bytes(public_key, "little") & ((1 << 255) - 1)
    if y >= _FIELD or y == 1:  # not canonical; the neutral element
        raise IdentityError("the public key is not a valid curve point for key agreement")
    u = (1 + y) * pow(1 - y, -1, _FIELD) % _FIELD
    return X25519PublicKey.from_public_bytes(u.to_bytes(KEY_BYTES, "little"))


def shared_secret(private_key: bytes, public_key: bytes) -> bytes:
    """Return the 32-byte X25519 secret of two Ed25519 identities. It is not uniform, so derive keys from it.

    Raises
    ------
    IdentityError
        The public key is of low order: anyone could compute that secret.
    """
    try:
        return agreement_private_key(private_key).exchange(agreement_public_key(public_key))
    except ValueError as error:
        raise IdentityError(f"key agreement failed with this public key ({error})") from None
