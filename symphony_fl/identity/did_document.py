"""The DID document of a did:key, which other software needs to verify signatures or to encrypt.

It follows from the did:key alone ("The did:key Method v0.9", section 3.1), the X25519 key included. So a received
document is never read: it is derived. Endpoints are the exception. A did:key does not contain them, so the agent
supplies them.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any

from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from symphony_fl.identity.did_key import multibase, public_key_from_did
from symphony_fl.identity.key_agreement import agreement_public_key

_X25519_PREFIX = b"\xec\x01"
_CONTEXT = [
    "https://www.w3.org/ns/did/v1",
    "https://w3id.org/security/suites/ed25519-2020/v1",
    "https://w3id.org/security/suites/x25519-2020/v1",
]


def did_document(did: str, services: Iterable[Sequence[str]] = ()) -> dict[str, Any]:
    """Derive the W3C DID document of a did:key, with its signing and encryption keys, as JSON-compatible values.

    Parameters
    ----------
    services : (type, URL) for each of the agent's endpoints.

    Raises
    ------
    IdentityError
        Not an Ed25519 did:key, or one without an X25519 key.
    """
    public_key = public_key_from_did(did)
    agreement = agreement_public_key(public_key).public_bytes(Encoding.Raw, PublicFormat.Raw)
    signing = did.removeprefix("did:key:")
    encrypting = multibase(_X25519_PREFIX + agreement)
    document: dict[str, Any] = {
        "@context": _CONTEXT,
        "id": did,
        "verificationMethod": [_describe_method(did, "Ed25519VerificationKey2020", signing)],
        "keyAgreement": [_describe_method(did, "X25519KeyAgreementKey2020", encrypting)],
    }
    for use in ("authentication", "assertionMethod", "capabilityInvocation", "capabilityDelegation"):
        document[use] = [f"{did}#{signing}"]
    endpoints = [
        {"id": f"{did}#service-{index}", "type": kind, "serviceEndpoint": url}
        for index, (kind, url) in enumerate(services, 1)
    ]
    return document | ({"service": endpoints} if endpoints else {})


def _describe_method(did: str, kind: str, key: str) -> dict[str, str]:
    """Return a DID verification method of type `kind` for the multibase-encoded public `key`."""
    return {"id": f"{did}#{key}", "type": kind, "controller": did, "publicKeyMultibase": key}
