"""Signing and verification for all message types, each with its own domain separator.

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
    """Return the 8-byte key digest that identifies a sender among the known ones."""
    return hashlib.sha256(public_key).digest()[:SENDER_HINT_BYTES]


def signed_message(domain: bytes, run: bytes, body: bytes) -> bytes:
    """Return the bytes to sign. The body is pre-hashed, because Ed25519 would read a long message twice.

    Parameters
    ----------
    domain : separates kinds of messages, ends with a zero byte.
    run : full 16-byte digest of the run.
    body : all bytes that precede the signature.
    """
    hasher = hashlib.sha512(run)
    hasher.update(body)
    return domain + hasher.digest()


class Signers(Collection[str]):
    """A set of accepted did:keys, with constant-time lookup by hint."""

    def __init__(self, dids: Iterable[str]) -> None:
        self._by_hint: dict[bytes, list[str]] = {}
        for did in dids:
            self._by_hint.setdefault(_compute_hint(did), []).append(did)

    def named(self, hint: bytes) -> Sequence[str]:
        """Return the did:keys with this hint. There are several only if a collision was searched for."""
        return self._by_hint.get(hint, ())

    def __contains__(self, did: object) -> bool:
        return isinstance(did, str) and did in self.named(_compute_hint(did))

    def __iter__(self) -> Iterator[str]:
        return (did for dids in self._by_hint.values() for did in dids)

    def __len__(self) -> int:
        return sum(map(len, self._by_hint.values()))


@lru_cache(maxsize=1 << 16)
def _compute_hint(did: str) -> bytes:
    """Return the 8-byte key digest that identifies `did` as the sender of a message. Cached."""
    return sender_hint(public_key_from_did(did))


def known_signer(senders: Collection[str], hint: bytes, signature: bytes, message: bytes) -> str:
    """Return the did:key among `senders` that has this hint and signed the message.

    Raises
    ------
    UnknownSender
        No sender has that hint.
    BadSignature
        A sender has that hint, but did not sign the message.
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
    """Return public key + packed `fields` + signature: a statement that anyone can verify with `open_statement`.

    `domain` separates the kinds of statements. The first of `fields` is the format's version.
    """
    key = load_private_key(private_key)  # also computes the public key
    data = key.public_key().public_bytes_raw() + pack(fields)
    return data + key.sign(signed_message(domain, b"", data))


def open_statement(domain: bytes, data: bytes, what: str, version: int, most: int) -> tuple[str, list[Any]]:
    """Verify a statement's signature and return (author's did:key, fields). The fields are not validated.

    Parameters
    ----------
    domain : the domain separator that was passed to `seal_statement`.
    data : the output of `seal_statement`.
    what : the statement's name in errors.
    version : the expected format version.
    most : the maximum size in bytes.

    Raises
    ------
    Oversized, Truncated, WrongVersion, Malformed, BadSignature
        Checked in this order.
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
