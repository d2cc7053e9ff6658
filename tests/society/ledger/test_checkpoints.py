"""Checkpoints and cosignatures, against the example of the specification and by their own signatures."""

from __future__ import annotations

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

from symphony_fl.identity.did_key import did_from_public_key, public_key_from_did, public_key_of
from symphony_fl.society.ledger.checkpoints import cosign, sign_checkpoint

AUTHOR, WITNESS = bytes([1]) * 32, bytes([2]) * 32
DID, SEEN_BY = (did_from_public_key(public_key_of(key)) for key in (AUTHOR, WITNESS))


def test_the_signed_texts_are_those_of_the_specification() -> None:
    checkpoint = sign_checkpoint(AUTHOR, DID, 42, bytes(range(32)))
    witnessed = cosign(WITNESS, checkpoint, 1_800_000_000)
    text = f"{DID}\n42\nAAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n"
    Ed25519PublicKey.from_public_bytes(public_key_from_did(DID)).verify(checkpoint.signature, text.encode())
    message = f"cosignature/v1\ntime 1800000000\n{text}".encode()
    Ed25519PublicKey.from_public_bytes(public_key_from_did(SEEN_BY)).verify(witnessed.signature, message)
    assert checkpoint.text == text


def test_signatures_are_bound_to_one_statement() -> None:
    checkpoint = sign_checkpoint(AUTHOR, DID, 42, bytes(32))
    witnessed = cosign(WITNESS, checkpoint, 7)
    assert checkpoint.is_signed_by(DID) and not checkpoint.is_signed_by(SEEN_BY)
    assert witnessed.is_signed
    for change in ({"size": 41}, {"root": bytes(31) + b"\1"}, {"time": 8}, {"witness": DID}):
        assert not type(witnessed)(**(vars(witnessed) | change)).is_signed
