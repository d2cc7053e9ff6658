"""Checkpoints and cosignatures, against the example of the specification and by their own signatures."""

from __future__ import annotations

import base64

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

from symphony_fl.identity.did_key import did_from_public_key, public_key_from_did, public_key_of
from symphony_fl.society.ledger.checkpoints import cosign, sign_checkpoint, signed_note

AUTHOR, WITNESS = bytes([1]) * 32, bytes([2]) * 32
DID, SEEN_BY = (did_from_public_key(public_key_of(key)) for key in (AUTHOR, WITNESS))


def test_the_note_reads_as_the_specification_says() -> None:
    """c2sp.org/signed-note, with its own parser here: text, empty line, `— name base64(key id | signature)`."""
    checkpoint = sign_checkpoint(AUTHOR, DID, 42, bytes(range(32)))
    witnessed = cosign(WITNESS, checkpoint, 1_800_000_000)
    other = cosign(WITNESS, sign_checkpoint(AUTHOR, DID, 43, bytes(32)), 1_800_000_000)
    text, _, signatures = signed_note(checkpoint, DID, [witnessed, other]).rpartition("\n\n")
    assert text + "\n" == f"{DID}\n42\nAAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=\n"
    lines = [line.split(" ") for line in signatures.splitlines()]
    assert [line[:2] for line in lines] == [["—", DID], ["—", SEEN_BY]]
    mine, theirs = (base64.b64decode(line[2]) for line in lines)
    assert (len(mine), len(theirs)) == (4 + 64, 4 + 8 + 64)
    Ed25519PublicKey.from_public_bytes(public_key_from_did(DID)).verify(mine[4:], (text + "\n").encode())
    message = f"cosignature/v1\ntime {int.from_bytes(theirs[4:12], 'big')}\n{text}\n".encode()
    Ed25519PublicKey.from_public_bytes(public_key_from_did(SEEN_BY)).verify(theirs[12:], message)


def test_signatures_are_bound_to_one_statement() -> None:
    checkpoint = sign_checkpoint(AUTHOR, DID, 42, bytes(32))
    witnessed = cosign(WITNESS, checkpoint, 7)
    assert checkpoint.is_signed_by(DID) and not checkpoint.is_signed_by(SEEN_BY)
    assert witnessed.is_signed
    for change in ({"size": 41}, {"root": bytes(31) + b"\1"}, {"time": 8}, {"witness": DID}):
        assert not type(witnessed)(**(vars(witnessed) | change)).is_signed
