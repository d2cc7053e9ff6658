"""An envelope that is passed on late, with the signatures of agents that passed it on.

    message = mark (4 bytes) | count (1 byte) | count times: sender hint (8 bytes), signature (64 bytes) | envelope

Each Ed25519 signature is over a domain separator, the full digest of the run, and what the envelope's author signed.
What the signatures are for is in `clients/exchange/forwarding.py`.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

from symphony_fl import refusals
from symphony_fl.identity.did_key import load_private_key, public_key_of
from symphony_fl.identity.signatures import (
    SENDER_HINT_BYTES,
    SIGNATURE_BYTES,
    known_signer,
    sender_hint,
    signed_message,
)

MARK = b"SFTS"
MOST = 2
"""Signatures of others that an envelope carries; more change nothing."""

_DOMAIN = b"symphony-fl/countersignature/1\0"
_HEAD = len(MARK) + 1
_ENTRY = SENDER_HINT_BYTES + SIGNATURE_BYTES


class Countersigned(NamedTuple):
    """An envelope, unopened, and the did:keys of the agents that countersigned it."""

    envelope: bytes
    by: frozenset[str]


def countersign(data: bytes, run: bytes, private_key: bytes) -> bytes:
    """Adds a signature, unless it is there already or `MOST` others are.

    Parameters
    ----------
    data : an envelope, countersigned or not, whose signatures were checked.
    run : 16-byte digest of the run.
    private_key : 32 raw bytes.
    """
    entries, envelope = _split(data)
    hint = sender_hint(public_key_of(private_key))
    if len(entries) == MOST or any(entry.startswith(hint) for entry in entries):
        return data
    entries.append(hint + load_private_key(private_key).sign(_signed(run, envelope)))
    return MARK + bytes([len(entries)]) + b"".join(entries) + envelope


def open_countersigned(data: bytes, run: bytes, senders: Collection[str]) -> Countersigned:
    """The envelope inside, or `data` itself if it carries nothing but its author's signature.

    Parameters
    ----------
    run : 16-byte digest of the run.
    senders : did:keys whose signatures are taken.

    Raises
    ------
    Refusal
        Truncated, Malformed, UnknownSender or BadSignature, looked for in that order.
    """
    entries, envelope = _split(data)
    message = _signed(run, envelope) if entries else b""
    signers = [
        known_signer(senders, entry[:SENDER_HINT_BYTES], entry[SENDER_HINT_BYTES:], message)
        for entry in entries
    ]
    if len(set(signers)) < len(signers):
        raise refusals.Malformed("countersigned twice by the same key")
    return Countersigned(envelope, frozenset(signers))


def _split(data: bytes) -> tuple[list[bytes], bytes]:
    if not data.startswith(MARK):
        return [], data
    count = data[len(MARK)] if len(data) > len(MARK) else 0
    start = _HEAD + count * _ENTRY
    if len(data) < start + SIGNATURE_BYTES:
        raise refusals.Truncated(f"{len(data)} bytes are too few for {count} countersignatures")
    if not 1 <= count <= MOST:
        raise refusals.Malformed(f"{count} countersignatures, must be 1 to {MOST}")
    return [data[place : place + _ENTRY] for place in range(_HEAD, start, _ENTRY)], data[start:]


def _signed(run: bytes, envelope: bytes) -> bytes:
    return signed_message(_DOMAIN, run, envelope[:-SIGNATURE_BYTES])
