"""The identities of people who have no key of their own.

Each name has a did:key that is derived from the gateway's key. So names need no registry, and a stored did:key reveals
none of them.
"""

from __future__ import annotations

import hmac
import unicodedata

from symphony_fl.identity.did_key import did_from_public_key, public_key_of

OWNER = "owner"  # has the gateway's own did:key
MAX_NAME = 64  # characters


def normalize_name(name: str) -> str:
    """Return a person's name without differences of case, spacing or encoding. Raises ValueError."""
    plain = " ".join(unicodedata.normalize("NFKC", name).casefold().split())
    if not (0 < len(plain) <= MAX_NAME and plain.isprintable()):
        raise ValueError(f"must be a name of 1 to {MAX_NAME} printable characters")
    return plain


def identify_person(private_key: bytes, name: str) -> str:
    """Return the did:key of a normalized name at the gateway with this key."""
    return _derive_did(private_key, f"person {name}") if name != OWNER else _to_did(private_key)


def identify_verifier(private_key: bytes) -> str:
    """Return the did:key under which a gateway's verifiers and panels give feedback."""
    return _derive_did(private_key, "verifier")


def _derive_did(private_key: bytes, label: str) -> str:
    return _to_did(hmac.digest(private_key, f"symphony-fl/{label}".encode(), "sha256"))


def _to_did(private_key: bytes) -> str:
    return did_from_public_key(public_key_of(private_key))
