"""Key rotation: a statement by which an agent's old key names its successor, for all runs.

    rotation = counter (4 bytes, big-endian) | old public key (32) | new public key (32)
             | signature by the old key (64) | signature by the new key (64)

Both keys sign a domain separator, the counter and both public keys. The old key authorises the new one; the new one
proves that it consents, or an agent could hand its identity to a neighbour's key. Counters rise with every rotation
of an agent, so that a loop back to an earlier key cannot be replayed. An agent that has accepted a rotation accepts
nothing from the old key any more.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

from symphony_fl.identity.did_key import KEY_BYTES, did_from_public_key, load_private_key, public_key_of
from symphony_fl.identity.signatures import SIGNATURE_BYTES
from symphony_fl.refusals import BadRotation, Truncated

_DOMAIN = b"symphony-fl/rotation/1\0"
_COUNTER_BYTES = 4
COUNTER_LIMIT = 1 << 31
_BODY_BYTES = _COUNTER_BYTES + 2 * KEY_BYTES
ROTATION_BYTES = _BODY_BYTES + 2 * SIGNATURE_BYTES
MAX_ROTATIONS = 64
"""The lifetime limit on an agent's rotations and their counters, which bounds the history that others store."""


@dataclass(frozen=True)
class Rotation:
    """A parsed rotation from the did:key `old` to `new`. An agent's first has `counter` 1."""

    counter: int
    old: str
    new: str
    data: bytes


def seal_rotation(old_private_key: bytes, new_private_key: bytes, counter: int) -> bytes:
    """Sign a 196-byte rotation. `counter`, 1 .. 2^31 - 1, must exceed that of the agent's earlier rotations."""
    if not 1 <= counter < COUNTER_LIMIT:
        raise ValueError(f"counter {counter}: must be 1 to {COUNTER_LIMIT - 1}")
    keys = public_key_of(old_private_key) + public_key_of(new_private_key)
    body = counter.to_bytes(_COUNTER_BYTES, "big") + keys
    signers = (old_private_key, new_private_key)
    return body + b"".join(load_private_key(signer).sign(_DOMAIN + body) for signer in signers)


def read_rotations(data: bytes) -> list[Rotation]:
    """Parse concatenated rotations without verifying them. Raises Truncated if the last is incomplete."""
    if len(data) % ROTATION_BYTES:
        raise Truncated(f"the key rotations have {len(data)} bytes, expected a multiple of {ROTATION_BYTES}")
    starts = range(0, len(data), ROTATION_BYTES)
    return [_parse_rotation(data[start : start + ROTATION_BYTES]) for start in starts]


def follow(did: str, rotations: Sequence[Rotation], counter: int = 0) -> list[Rotation]:
    """Return the chain of verified rotations that starts at `did`, which may be empty.

    Parameters
    ----------
    did : the key an agent is known by.
    counter : the counter of the rotation that led to it, 0 for none.

    Raises
    ------
    BadRotation
        The next rotation in the chain is not signed by both of its keys.
    """
    chain: list[Rotation] = []
    while len(chain) < MAX_ROTATIONS:
        onward = [item for item in rotations if item.old == did and item.counter > counter]
        if not onward:
            break
        signed = [item for item in onward if _is_signed(item)]
        if not signed:
            raise BadRotation(f"{did} did not sign the key rotation to {onward[0].new}")
        chain.append(min(signed, key=lambda item: item.counter))
        did = chain[-1].new
        counter = chain[-1].counter
    return chain


def earlier_keys(did: str, rotations: Sequence[Rotation]) -> list[str]:
    """Return the did:keys that led to `did` by verified rotations, oldest first."""
    predecessors: list[str] = []
    counter = MAX_ROTATIONS + 1
    while True:
        before = [item for item in rotations if item.new == did and item.counter < counter]
        signed = [item for item in before if _is_signed(item)]
        if not signed:
            return predecessors[::-1]
        last = max(signed, key=lambda item: item.counter)
        predecessors.append(last.old)
        did = last.old
        counter = last.counter


def _parse_rotation(data: bytes) -> Rotation:
    """Parse one rotation's counter and keys, without verifying its signatures."""
    start = _COUNTER_BYTES
    middle = _COUNTER_BYTES + KEY_BYTES
    old = did_from_public_key(data[start:middle])
    new = did_from_public_key(data[middle:_BODY_BYTES])
    return Rotation(int.from_bytes(data[:start], "big"), old, new, data)


def _is_signed(rotation: Rotation) -> bool:
    """Return whether a rotation has a valid counter and is signed by both keys."""
    if not 1 <= rotation.counter <= MAX_ROTATIONS:
        return False
    body = rotation.data[:_BODY_BYTES]
    signatures = rotation.data[_BODY_BYTES:]
    keys = (body[_COUNTER_BYTES : _COUNTER_BYTES + KEY_BYTES], body[_COUNTER_BYTES + KEY_BYTES :])
    for key, signature in zip(
        keys, (signatures[:SIGNATURE_BYTES], signatures[SIGNATURE_BYTES:]), strict=True
    ):
        try:
            Ed25519PublicKey.from_public_bytes(key).verify(signature, _DOMAIN + body)
        except InvalidSignature:
            return False
    return True
