"""A late envelope with the signatures of agents that forwarded it.

    message = mark (4 bytes) | count (1 byte) | count times: sender hint (8 bytes), signature (64 bytes) | envelope

Each Ed25519 signature is over a domain separator, the full digest of the run, and the bytes that the envelope's
author signed. `clients/exchange/forwarding.py` explains their purpose.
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
"""The maximum number of countersignatures. More would have no effect."""

_DOMAIN = b"symphony-fl/countersignature/1\0"
_HEAD = len(MARK) + 1
_ENTRY = SENDER_HINT_BYTES + SIGNATURE_BYTES


class Countersigned(NamedTuple):
    """An unverified envelope and the did:keys of the agents that countersigned it."""

    envelope: bytes
    by: frozenset[str]


def countersign(data: bytes, run: bytes, private_key: bytes) -> bytes:
    """Return the envelope with this agent's countersignature, or unchanged if it already has that or `MOST` others.

    Parameters
    ----------
    data : an envelope, countersigned or not, whose signatures were checked.
    run : 16-byte digest of the run.
    private_key : 32 raw bytes.
    """
    entries, envelope = _split_signatures(data)
    hint = sender_hint(public_key_of(private_key))
    if len(entries) == MOST or any(entry.startswith(hint) for entry in entries):
        return data
    entries.append(hint + load_private_key(private_key).sign(_build_signed_message(run, envelope)))
    return MARK + bytes([len(entries)]) + b"".join(entries) + envelope


def open_countersigned(data: bytes, run: bytes, senders: Collection[str]) -> Countersigned:
    """Verify the countersignatures and return the envelope. A plain envelope is returned with no signers.

    Parameters
    ----------
    data : the output of `countersign`, or a plain envelope. The envelope's own signature is not verified.
    run : 16-byte digest of the run.
    senders : did:keys whose signatures are accepted.

    Raises
    ------
    Truncated, Malformed, UnknownSender, BadSignature
        Checked in this order.
    """
    entries, envelope = _split_signatures(data)
    message = _build_signed_message(run, envelope) if entries else b""
    signers = [
        known_signer(senders, entry[:SENDER_HINT_BYTES], entry[SENDER_HINT_BYTES:], message)
        for entry in entries
    ]
    if len(set(signers)) < len(signers):
        raise refusals.Malformed("countersigned twice by the same key")
    return Countersigned(envelope, frozenset(signers))


def _split_signatures(data: bytes) -> tuple[list[bytes], bytes]:
    """Return the unverified (sender hint + signature) items and the envelope. A plain envelope has none.

    Raises Truncated or Malformed.
    """
    if not data.startswith(MARK):
        return [], data
    count = data[len(MARK)] if len(data) > len(MARK) else 0
    start = _HEAD + count * _ENTRY
    if len(data) < start + SIGNATURE_BYTES:
        raise refusals.Truncated(f"{len(data)} bytes are too few for {count} countersignatures")
    if not 1 <= count <= MOST:
        raise refusals.Malformed(f"{count} countersignatures, must be 1 to {MOST}")
    return [data[offset : offset + _ENTRY] for offset in range(_HEAD, start, _ENTRY)], data[start:]


def _build_signed_message(run: bytes, envelope: bytes) -> bytes:
    """Return the bytes that a countersignature signs: they cover the run and the envelope without its signature."""
    return signed_message(_DOMAIN, run, envelope[:-SIGNATURE_BYTES])
