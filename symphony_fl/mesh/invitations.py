"""Invitations to a run, and the manifest that describes the run to their holders.

An invitation's text holds the operator's signed grant, the secret key that claims it, and some members' addresses. The
secret key never travels, so neither a sponsor nor a reader of the gossiped records can use the invitation again.
"""

from __future__ import annotations

import base64
import time
from collections.abc import Mapping, Sequence
from typing import Annotated, NamedTuple

from pydantic import Field, StrictBytes, StrictStr, TypeAdapter

from symphony_fl.exchange.replication.packets import Count, Digest, hash_blob, open_signed, seal_signed
from symphony_fl.exchange.replication.records import Grant, open_grant, seal_claim, seal_grant
from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.identity.did_key import did_from_public_key, generate_private_key, public_key_of
from symphony_fl.mesh.addresses import checked_addresses
from symphony_fl.refusals import BadSignature, Malformed

PREFIX = "run1."
MAX_TEXT = 16 << 10
MAX_MANIFEST_BYTES = 2 << 20
MAX_SPONSORS = 6
_CHECKSUM_BYTES = 4
_VERSION = 1


class Manifest(NamedTuple):
    """A run's name, its settings as JSON, its first members' keys, and the digest of its initial weights.

    `base` is the digest of the frozen weights under an adapter; if it is empty, they are not compared.
    """

    name: StrictStr
    settings: StrictStr
    keys: list[tuple[Count, StrictStr]]
    start: Digest
    base: StrictStr = ""


class Invitation(NamedTuple):
    """A parsed invitation. `sponsors` are the did:keys and addresses of members to ask."""

    name: StrictStr
    run: Annotated[StrictBytes, Field(min_length=16, max_length=16)]
    grant: StrictBytes
    secret: Annotated[StrictBytes, Field(min_length=32, max_length=32)]
    sponsors: Annotated[list[tuple[StrictStr, list[StrictStr]]], Field(max_length=MAX_SPONSORS)]
    relay: StrictStr

    def __str__(self) -> str:
        """Return the text for `parse_invitation`, with a checksum. It includes the secret key."""
        data = pack([_VERSION, *self])
        return PREFIX + base64.urlsafe_b64encode(data + hash_blob(data)[:_CHECKSUM_BYTES]).decode().rstrip(
            "="
        )

    @property
    def operator(self) -> str:
        """The did:key that issued the invitation."""
        return open_grant(self.grant, self.run)[0]

    @property
    def number(self) -> int:
        """The member id that the invitation grants, or `ANY_NUMBER` if each joiner derives one from its key."""
        return open_grant(self.grant, self.run)[1].number

    def claim(self, did: str) -> bytes:
        """Return a request to admit the did:key `did`, signed with the invitation's secret key."""
        return seal_claim(self.secret, self.run, self.grant, did)


_MANIFEST = TypeAdapter(Manifest)
_INVITATION = TypeAdapter(Invitation)


def seal_manifest(operator_key: bytes, run: bytes, manifest: Manifest) -> bytes:
    """Serialize and sign a run's description for joiners, with the operator's private key."""
    return seal_signed("manifest", operator_key, run, manifest if manifest.base else manifest[:-1])


def open_manifest(data: bytes, run: bytes, operator: str) -> Manifest:
    """Verify and parse a `seal_manifest` message, the description of the run with digest `run`.

    Raises BadSignature unless the did:key `operator` signed it, or the errors of `open_signed`.
    """
    signer, manifest = open_signed("manifest", data, run, MAX_MANIFEST_BYTES, _MANIFEST)
    if signer != operator:
        raise BadSignature("the manifest was not signed by this run's operator")
    return manifest


def issue_invitation(
    operator_key: bytes,
    name: str,
    run: bytes,
    number: int,
    seconds: float,
    sponsors: Mapping[str, Sequence[str]],
    relay: str = "",
) -> Invitation:
    """Create an invitation to join as member `number`, with a fresh one-off key. It expires after `seconds`.

    `name` and `run` are the run's name and digest. `sponsors` maps the did:keys of members that a joiner may contact to
    their addresses; the first `MAX_SPONSORS` are listed. `relay` is the URL of the run's iroh relay, if any.
    `operator_key` is the operator's private key. With `ANY_NUMBER` as `number`, the invitation admits many members.
    """
    secret = generate_private_key()
    grant = Grant(number, did_from_public_key(public_key_of(secret)), int(time.time() + seconds))
    listed = [(did, list(addresses)) for did, addresses in sponsors.items()][:MAX_SPONSORS]
    return Invitation(name, run, seal_grant(operator_key, run, grant), secret, listed, relay)


def parse_invitation(text: str) -> Invitation:
    """Parse an invitation's text, which may be broken into lines. Raises Malformed."""
    text = "".join(text[: 2 * MAX_TEXT].split())
    try:
        if not text.startswith(PREFIX) or len(text) > MAX_TEXT:
            raise ValueError
        data = base64.urlsafe_b64decode(text.removeprefix(PREFIX) + "==")
        body = data[:-_CHECKSUM_BYTES]
        checksum = data[-_CHECKSUM_BYTES:]
        if hash_blob(body)[:_CHECKSUM_BYTES] != checksum:
            raise ValueError
        invitation = _INVITATION.validate_python(unpack(body, "invitation", _VERSION)[1:])
        open_grant(invitation.grant, invitation.run)
        for _, addresses in invitation.sponsors:
            checked_addresses(addresses)
    except ValueError:
        raise Malformed(
            f"the invitation is incomplete or altered; copy all of it, from {PREFIX!r} on"
        ) from None
    return invitation
