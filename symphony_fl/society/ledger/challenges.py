"""Challenges that test whether a device has the base model, memory and a free CPU (section 5.2, (2)).

The challenger sends a nonce. The answer is scrypt (RFC 7914) over samples of the base model's weights. The nonce and
the answering agent's did:key choose them. It takes the whole model, 64 MiB of memory and a few tenths of a second of
one core. An agent that has the model computes the same answer, so it can verify it; it allows `SECONDS`.

A device that asks another one to compute for it in that time passes, too.
"""

from __future__ import annotations

import hashlib
from typing import Protocol

NONCE_BYTES = 32
ANSWER_BYTES = 32
SECONDS = 10.0
"""The timeout for an answer: many times its cost, since the agent may be training on the same CPU."""

_DOMAIN = b"symphony-fl/challenge/1\0"
_SAMPLES = 256
_SAMPLE_BYTES = 1024
_COST = 1 << 16  # scrypt's N
_BLOCK = 8  # scrypt's r; it takes 128 N r bytes of memory


class Weights(Protocol):
    """The bytes of a base model, in an order that is the same on every machine."""

    @property
    def size(self) -> int:
        """The total length in bytes."""

    def read(self, start: int, length: int) -> bytes:
        """Return `length` bytes from the byte offset `start`."""


def solve(nonce: bytes, did: str, weights: Weights) -> bytes:
    """Compute the 32-byte answer that the agent `did` must give to a challenge.

    Raises
    ------
    ValueError
        The nonce has another length.
    """
    if len(nonce) != NONCE_BYTES:
        raise ValueError(f"the nonce has {len(nonce)} bytes, expected {NONCE_BYTES}")
    salt = _DOMAIN + nonce + did.encode()
    chosen = hashlib.shake_256(salt).digest(8 * _SAMPLES)
    samples = hashlib.sha256()
    for at in range(0, len(chosen), 8):
        start = int.from_bytes(chosen[at : at + 8], "big") % max(1, weights.size - _SAMPLE_BYTES)
        samples.update(weights.read(start, _SAMPLE_BYTES))
    memory = 128 * _COST * _BLOCK
    return hashlib.scrypt(
        samples.digest(), salt=salt, n=_COST, r=_BLOCK, p=1, maxmem=2 * memory, dklen=ANSWER_BYTES
    )
