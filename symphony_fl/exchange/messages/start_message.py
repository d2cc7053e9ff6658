"""theta_0 <-> signed bytes: what an agent begins with, for one whose processor rounded its own copy differently.

    message = sender hint (8 bytes) | float32 [P], little-endian | signature (64 bytes)

The Ed25519 signature is over a domain separator, the full digests of run, base model and layout, and the bytes before.
"""

from __future__ import annotations

from collections.abc import Collection

import numpy as np

from symphony_fl import refusals
from symphony_fl.identity.did_key import load_private_key, public_key_of
from symphony_fl.identity.signatures import (
    SENDER_HINT_BYTES,
    SIGNATURE_BYTES,
    known_signer,
    sender_hint,
    signed_message,
)

_DOMAIN = b"symphony-fl/start/1\0"
_ENTRY = np.dtype("<f4")


def seal_start(bound: bytes, private_key: bytes, start: np.ndarray) -> bytes:
    """Signs an adapter, float32 [P].

    Parameters
    ----------
    bound : what the signature is bound to: the digests of run, base model and layout, one after the other.
    private_key : 32 raw bytes.
    """
    body = sender_hint(public_key_of(private_key)) + start.astype(_ENTRY).tobytes()
    return body + load_private_key(private_key).sign(signed_message(_DOMAIN, bound, body))


def open_start(data: bytes, bound: bytes, size: int, senders: Collection[str]) -> np.ndarray:
    """The adapter inside, float32 [P], once every check has passed.

    Parameters
    ----------
    bound : as of `seal_start`.
    size : P.
    senders : did:keys from which one is taken.

    Raises
    ------
    Refusal
        Oversized, Truncated, UnknownSender, BadSignature or NotFinite, looked for in that order.
    """
    expected = SENDER_HINT_BYTES + _ENTRY.itemsize * size + SIGNATURE_BYTES
    if len(data) != expected:
        wrong = refusals.Oversized if len(data) > expected else refusals.Truncated
        raise wrong(f"the initial adapter has {len(data)} bytes, expected {expected}")
    body, signature = data[:-SIGNATURE_BYTES], data[-SIGNATURE_BYTES:]
    known_signer(senders, body[:SENDER_HINT_BYTES], signature, signed_message(_DOMAIN, bound, body))
    start = np.frombuffer(body[SENDER_HINT_BYTES:], _ENTRY).astype(np.float32)
    if not np.isfinite(start).all():
        raise refusals.NotFinite("a parameter of the initial adapter is not finite")
    return start
