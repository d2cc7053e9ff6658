"""The signed wire format of the initial adapter theta_0, for an agent whose CPU rounded its own copy differently.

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
    """Serialize and sign an adapter, float32 [P].

    Parameters
    ----------
    bound : the signature's context: the concatenated digests of the run, base model and layout.
    private_key : 32 raw bytes.
    """
    body = sender_hint(public_key_of(private_key)) + start.astype(_ENTRY).tobytes()
    return body + load_private_key(private_key).sign(signed_message(_DOMAIN, bound, body))


def open_start(data: bytes, bound: bytes, size: int, senders: Collection[str]) -> np.ndarray:
    """Verify a `seal_start` message and return its adapter, float32 [P].

    Parameters
    ----------
    bound : see `seal_start`.
    size : the number of parameters, P.
    senders : the accepted did:keys.

    Raises
    ------
    Oversized, Truncated, UnknownSender, BadSignature, NotFinite
        Checked in this order.
    """
    expected = SENDER_HINT_BYTES + _ENTRY.itemsize * size + SIGNATURE_BYTES
    if len(data) != expected:
        error_type = refusals.Oversized if len(data) > expected else refusals.Truncated
        raise error_type(f"the initial adapter has {len(data)} bytes, expected {expected}")
    body = data[:-SIGNATURE_BYTES]
    signature = data[-SIGNATURE_BYTES:]
    known_signer(senders, body[:SENDER_HINT_BYTES], signature, signed_message(_DOMAIN, bound, body))
    start = np.frombuffer(body[SENDER_HINT_BYTES:], _ENTRY).astype(np.float32)
    if not np.isfinite(start).all():
        raise refusals.NotFinite("a parameter of the initial adapter is not finite")
    return start
