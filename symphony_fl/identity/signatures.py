"""What is signed, and who signed it: the same for all messages, each kind with its own domain separator.

Envelopes and task messages name their sender by a hint, since receivers know the run's agents. A statement is for
anyone, so it carries its author's key:

    statement = public key (32 bytes) | body (canonical msgpack) | signature (64 bytes)
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Iterator, Sequence
from functools import lru_cache
from typing import Any

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

from symphony_fl import refusals
from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.identity.did_key import (
    KEY_BYTES,
    did_from_public_key,
    load_private_key,
    public_key_from_did,
)

SIGNATURE_BYTES = 64
SENDER_HINT_BYTES = 8


def sender_hint(public_key: bytes) -> bytes:
    """The 8 bytes by which a message names its sender among the known ones."""
    return hashlib.sha256(public_key).digest()[:SENDER_HINT_BYTES]


def signed_message(domain: bytes, run: bytes, body: bytes) -> bytes:
    """What Ed25519 signs: a digest over everything, since it would read a long message twice.

    Parameters
    ----------
    domain : separates kinds of messages, ends with a zero byte.
    run : full 16-byte digest of the run.
    body : every byte that travels before the signature.
    """
    whole = hashlib.sha512(run)
    whole.update(body)
    return domain + whole.digest()


class Signers(Collection[str]):
    """did:keys that may have signed something. They are found by their hints, in one step however many there are."""

    def __init__(self, dids: Iterable[str]) -> None:
        self._by_hint: dict[bytes, list[str]] = {}
        for did in dids:
            self._by_hint.setdefault(_hint_of(did), []).append(did)

    def named(self, hint: bytes) -> Sequence[str]:
        """Those with this hint; more than one only where someone searched for such a key."""
        return self._by_hint.get(hint, ())

    def __contains__(self, did: object) -> bool:
        return isinstance(did, str) and did in self.named(_hint_of(did))

    def __iter__(self) -> Iterator[str]:
        return (did for dids in self._by_hint.values() for did in dids)

    def __len__(self) -> int:
        return sum(map(len, self._by_hint.values()))


@lru_cache(maxsize=1 << 16)
def _hint_of(did: str) -> bytes:
    return sender_hint(public_key_from_did(did))


def known_signer(senders: Collection[str], hint: bytes, signature: bytes, message: bytes) -> str:
    """The did:key among `senders` with this hint whose key signed the message.

    Raises
    ------
    UnknownSender
        No sender has that hint.
    BadSignature
        One has, and did not sign this.
    """
    named = (senders if isinstance(senders, Signers) else Signers(senders)).named(hint)
    for did in named:
        try:
            Ed25519PublicKey.from_public_bytes(public_key_from_did(did)).verify(signature, message)
        except InvalidSignature:
            continue
        return did
    if named:
        raise refusals.BadSignature("not signed by its sender for this run")
    raise refusals.UnknownSender("unknown sender")


def seal_statement(domain: bytes, private_key: bytes, fields: Sequence[object]) -> bytes:
    """A statement for anyone. fields: of its body, the first of them the version of the format."""
    key = load_private_key(private_key)  # which computes the public half
    data = key.public_key().public_bytes_raw() + pack(fields)
    return data + key.sign(signed_message(domain, b"", data))


def open_statement(domain: bytes, data: bytes, what: str, version: int, most: int) -> tuple[str, list[Any]]:
    """(did:key of the author, fields of the body) of a statement whose signature holds. The fields are not checked yet.

    Parameters
    ----------
    what : names the kind of statement in errors.
    version : of the format.
    most : bytes that such a statement may have.

    Raises
    ------
    Refusal
        Oversized, Truncated, WrongVersion, Malformed or BadSignature, looked for in this order.
    """
    if len(data) > most:
        raise refusals.Oversized(f"{what} has {len(data)} bytes; the limit is {most}")
    if len(data) <= KEY_BYTES + SIGNATURE_BYTES:
        raise refusals.Truncated(f"{what} is too short ({len(data)} bytes)")
    fields = unpack(data[KEY_BYTES:-SIGNATURE_BYTES], what, version)
    message = signed_message(domain, b"", data[:-SIGNATURE_BYTES])
    try:
        Ed25519PublicKey.from_public_bytes(data[:KEY_BYTES]).verify(data[-SIGNATURE_BYTES:], message)
    except InvalidSignature:
        raise refusals.BadSignature(f"{what}: not signed by its author") from None
    return did_from_public_key(data[:KEY_BYTES]), fields
