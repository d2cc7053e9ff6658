"""Feedback records: a content with its author and their consent to export.

A record is a content (`contents.py`) with its provenance, optionally signed over canonical bytes by its
author's did:key. Records are duplicates if content, author and domain are equal. Repeating an interrupted
import therefore stores nothing twice, while identical feedback from two authors counts twice.
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from functools import cached_property

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

from symphony_fl.identity.canonical import pack
from symphony_fl.identity.did_key import (
    IdentityError,
    did_from_public_key,
    load_private_key,
    public_key_from_did,
    public_key_of,
)
from symphony_fl.identity.signatures import SIGNATURE_BYTES, signed_message
from symphony_fl.learning.feedback.contents import Content, Guide, RecordError, check_text, shown

VERSION = 1  # schema version; covered by the signature
ROLES = ("requester", "reward_provider", "expert", "judge")  # section 5.2 (3) to (5)
DIGEST_BYTES = 16
_DOMAIN = b"symphony-fl/feedback\0"


@dataclass(frozen=True)
class Provenance:
    """The origin of a record.

    Attributes
    ----------
    giver : the author's did:key; "" if unknown.
    role : one of `ROLES`.
    time : Unix timestamp in seconds; 0 if unknown.
    domain : a skill's name or a subject, such as medicine; "" if none.
    consent : whether the author allows the record to leave the device.
    """

    giver: str = ""
    role: str = "requester"
    time: int = 0
    domain: str = ""
    consent: bool = False

    def __post_init__(self) -> None:
        if not isinstance(self.giver, str):
            raise RecordError(f"giver = {shown(self.giver)}: must be a did:key, or empty")
        if self.giver:
            try:
                public_key_from_did(self.giver)
            except IdentityError as error:
                raise RecordError(f"giver: must be a did:key, or empty ({error})") from None
        if self.role not in ROLES:
            raise RecordError(f"role = {shown(self.role)}: must be one of {', '.join(ROLES)}")
        if type(self.time) is not int or not 0 <= self.time < 2**40:
            raise RecordError(f"time = {shown(self.time)}: must be a Unix timestamp in whole seconds")
        check_text("domain", self.domain, empty=True, most=100)
        if not isinstance(self.consent, bool):
            raise RecordError(f"consent = {shown(self.consent)}: must be true or false")


@dataclass(frozen=True)
class Record:
    """A content with its provenance. ``signature`` is the author's 64-byte signature, or empty.

    Raises
    ------
    RecordError
        The signature is invalid for this record and author, or a guide has no domain.
    """

    content: Content
    provenance: Provenance = Provenance()
    signature: bytes = b""

    def __post_init__(self) -> None:
        if isinstance(self.content, Guide) and not self.provenance.domain:
            raise RecordError(f"domain = '': must name the skill that the {self.content.kind} is for")
        if not self.signature:
            return
        if not self.provenance.giver or len(self.signature) != SIGNATURE_BYTES:
            raise RecordError(f"signature: must have {SIGNATURE_BYTES} bytes, and requires the field giver")
        key = Ed25519PublicKey.from_public_bytes(public_key_from_did(self.provenance.giver))
        try:
            key.verify(self.signature, _build_signed_message(self.content, self.provenance))
        except InvalidSignature:
            raise RecordError(f"signature: {self.provenance.giver} did not sign this record") from None

    @cached_property
    def digest(self) -> bytes:
        """A 16-byte hash of the content, author and domain, used for deduplication."""
        values = [VERSION, *_list_field_values(self.content), self.provenance.giver, self.provenance.domain]
        return hashlib.sha256(pack(values)).digest()[:DIGEST_BYTES]


def signed(
    content: Content, private_key: bytes, *, role: str, time: int, domain: str = "", consent: bool = False
) -> Record:
    """Create a record signed with a private key (32 raw bytes).

    `consent` allows the record to leave the device. See `Provenance` for `role`, `time` (Unix seconds) and `domain`.
    """
    giver = did_from_public_key(public_key_of(private_key))
    provenance = Provenance(giver, role, time, domain, consent)
    signature = load_private_key(private_key).sign(_build_signed_message(content, provenance))
    return Record(content, provenance, signature)


def _build_signed_message(content: Content, provenance: Provenance) -> bytes:
    """Return the canonical bytes that an author signs: domain separator, schema version, content and provenance."""
    return signed_message(
        _DOMAIN, b"", pack([VERSION, *_list_field_values(content), *_list_field_values(provenance)])
    )


def _list_field_values(item: Content | Provenance) -> list[object]:
    """Return the field values in declaration order, preceded by the kind for a content."""
    values = [getattr(item, name) for name in item.__match_args__]
    return values if isinstance(item, Provenance) else [item.kind, *values]
