"""Proof that an agent holds the key that it presents in the handshake: a signature over the server's fresh nonce.

A did:key is public. Without the proof, any admitted node could impersonate an agent and receive its messages and
tasks. Neighbours would reject that node's updates, and the server would no longer reach the real agent.
"""

from __future__ import annotations

import secrets

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

from symphony_fl.identity.did_key import load_private_key, public_key_from_did
from symphony_fl.identity.signatures import signed_message
from symphony_fl.refusals import BadSignature

NONCE_BYTES = 16

_DOMAIN = b"symphony-fl/introduction/1\0"


def new_nonce() -> bytes:
    """Generate a nonce, which binds a proof to one handshake."""
    return secrets.token_bytes(NONCE_BYTES)


def prove(private_key: bytes, run: str, nonce: bytes, agent: int) -> bytes:
    """Sign the server's handshake nonce as agent `agent` of `run`, and return the 64-byte Ed25519 signature.

    `nonce` comes from the server's `new_nonce`. `run` is the run's name, not its digest.

    Raises
    ------
    ValueError
        The nonce has another length.
    """
    return load_private_key(private_key).sign(_build_message(run, nonce, agent))


def check_proof(did: str, run: str, nonce: bytes, agent: int, proof: bytes) -> None:
    """Verify that the did:key signed this nonce as this agent of the run.

    Raises
    ------
    BadSignature
        The proof is invalid.
    """
    key = Ed25519PublicKey.from_public_bytes(public_key_from_did(did))
    try:
        key.verify(proof, _build_message(run, nonce, agent))
    except InvalidSignature:
        raise BadSignature(f"agent {agent} failed to prove that it holds the key of {did}") from None


def _build_message(run: str, nonce: bytes, agent: int) -> bytes:
    """Return the bytes that a proof signs. Raises ValueError unless the nonce has `NONCE_BYTES` bytes."""
    if len(nonce) != NONCE_BYTES:
        raise ValueError(f"the nonce has {len(nonce)} bytes, expected {NONCE_BYTES}")
    return signed_message(_DOMAIN, run.encode(), nonce + str(agent).encode())
