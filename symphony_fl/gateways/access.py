"""Authorization by OAuth 2 bearer tokens, each bound to a did:key and its roles in the ledger.

An agent proves possession of its key with a signed assertion (RFC 7523) and receives a token valid for an
hour. The owner of the gateway's folder can issue one directly. The roles are those of section 5.2, granted by
the gateway's own agent or by a `core` member (`symphony grant`). Every request looks them up, so revocation
is immediate.

Access tokens, assertions and sign-in links are all signed by did:keys. Each declares its type (`typ`) and is
accepted only as that type. A token cannot be used to renew itself.
"""

from __future__ import annotations

import base64
import json
import threading
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from typing import Final

from joserfc import jwt
from joserfc.errors import JoseError
from joserfc.jwk import OKPKey

from symphony_fl.identity.did_key import (
    IdentityError,
    did_from_public_key,
    public_key_from_did,
    public_key_of,
)

ALGORITHMS = ["Ed25519"]  # RFC 9864
TOKEN: Final = "at+jwt"  # RFC 9068
LINK: Final = "sign-in+jwt"
ASSERTION: Final = "JWT"
SECONDS = 3600  # lifetime of a token
ASSERTION_SECONDS = 300  # maximum lifetime of an assertion
LINK_SECONDS = 600  # lifetime of a sign-in link
MOST_USED = 10_000  # size of the replay cache of assertions and links
MAX_TOKEN = 4096  # characters

Roles = Callable[[str], Collection[str]]
"""Maps a did:key to its roles; empty for an unknown one."""


class AccessDenied(Exception):
    """A token or an assertion was rejected. The message gives the reason."""


@dataclass(frozen=True)
class Caller:
    """An authenticated caller. `roles` are those of its token that have not been revoked."""

    did: str
    roles: frozenset[str]


class Access:
    """Issues and verifies tokens.

    Parameters
    ----------
    private_key : the gateway agent's key, 32 raw bytes. Its did:key is the audience of the tokens.
    roles : looks up an agent's current roles.
    """

    def __init__(self, private_key: bytes, roles: Roles) -> None:
        self.did = did_from_public_key(public_key_of(private_key))
        self._key = signing_key(private_key)
        self._roles = roles
        self._used: dict[str, float] = {}  # signature -> expiry time, oldest first
        self._used_lock = threading.Lock()

    def issue(self, did: str, roles: Sequence[str], seconds: float = SECONDS) -> str:
        """Sign an access token for an agent with these roles, valid for `seconds`. Roles are checked only on use."""
        return self._sign_token(TOKEN, did, roles, seconds)

    def link(self) -> str:
        """Create a single-use link token that signs a browser in as the gateway's own agent."""
        return self._sign_token(LINK, self.did, sorted(self._roles(self.did)), LINK_SECONDS)

    def open_link(self, link: str, seconds: float) -> str:
        """Redeem a sign-in link for an access token of the gateway's own agent, valid for `seconds`.

        Raises
        ------
        AccessDenied
            The link is forged, expired or already used.
        """
        now = time.time()
        claims, expires = _verify_token(link, LINK, self._key, now)
        self._use_once(link.rpartition(".")[2], expires, now)
        return self.issue(self.did, str(claims["scope"]).split(), seconds)

    def _sign_token(self, kind: str, did: str, roles: Sequence[str], seconds: float) -> str:
        """Return a JWT for `did` with `roles` as its scope, valid for `seconds`. `kind` is `TOKEN` or `LINK`."""
        now = time.time()
        claims = {
            "iss": self.did,
            "aud": self.did,
            "sub": did,
            "scope": " ".join(roles),
            "iat": int(now),
            "exp": int(now + seconds),
        }
        return jwt.encode({"alg": ALGORITHMS[0], "typ": kind}, claims, self._key, algorithms=ALGORITHMS)

    def exchange(self, assertion: str, scope: str) -> tuple[str, list[str]]:
        """Exchange a signed assertion for (token, roles). `scope` lists the requested roles; "" requests all.

        Raises
        ------
        AccessDenied
            The assertion is forged, replayed, too old or for another network, or the agent lacks a role.
        """
        now = time.time()
        did = _read_subject(assertion)
        granted = set(self._roles(did))
        requested = scope.split() or sorted(granted)
        # Check roles first, so that unknown callers cannot fill the replay cache.
        if not requested or not granted.issuperset(requested):
            raise AccessDenied(f"{did} has no role {scope or 'in this network'}")
        claims, expires = _verify_token(assertion, ASSERTION, _import_public_key(did), now)
        if claims.get("aud") != self.did or claims.get("iss") != did:
            raise AccessDenied(f"assertion: must be issued by {did} for {self.did}")
        if expires > now + ASSERTION_SECONDS:
            raise AccessDenied(f"assertion: must expire within {ASSERTION_SECONDS} seconds")
        self._use_once(assertion.rpartition(".")[2], expires, now)
        return self.issue(did, requested), requested

    def check(self, token: str) -> Caller:
        """Verify an access token and return its caller.

        Raises
        ------
        AccessDenied
            The token is forged, expired or issued for another network.
        """
        claims, _ = _verify_token(token, TOKEN, self._key, time.time())
        did = claims.get("sub")
        if claims.get("aud") != self.did or not isinstance(did, str):
            raise AccessDenied("token: was issued for another network")
        return Caller(did, frozenset(str(claims.get("scope", "")).split()) & set(self._roles(did)))

    def _use_once(self, signature: str, until: float, now: float) -> None:
        """Mark a signature as used until the Unix time `until`. Raises AccessDenied for a replay or a full cache."""
        with self._used_lock:
            while self._used and (oldest := next(iter(self._used))) and self._used[oldest] < now:
                del self._used[oldest]
            if signature in self._used:
                raise AccessDenied("this sign-in link or assertion was already used; create a new one")
            if len(self._used) >= MOST_USED:
                raise AccessDenied("too many sign-in attempts; try again later")
            self._used[signature] = until


def _read_subject(assertion: str) -> str:
    """Return a JWT's subject without verifying the signature. Raises AccessDenied if it is malformed or too long."""
    if len(assertion) > MAX_TOKEN:
        raise AccessDenied("assertion: too long")
    try:
        did = json.loads(_decode_base64url(assertion.split(".")[1]))["sub"]
    except IndexError, KeyError, TypeError, ValueError:
        raise AccessDenied("assertion: must be a JSON web token with a subject") from None
    return str(did)


def _import_public_key(did: str) -> OKPKey:
    """Return the Ed25519 JWK of a did:key. Raises AccessDenied if `did` is not one."""
    try:
        public = public_key_from_did(did)
    except IdentityError as error:
        raise AccessDenied(f"assertion: its subject must be a did:key ({error})") from None
    return OKPKey.import_key({"kty": "OKP", "crv": "Ed25519", "x": _encode_base64url(public)})


def _encode_base64url(data: bytes) -> str:
    """Encode as URL-safe base64 without padding."""
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def _decode_base64url(text: str) -> bytes:
    """Decode URL-safe base64 that may lack its padding."""
    return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))


def signing_key(private_key: bytes) -> OKPKey:
    """Convert an agent's private key to a JOSE key."""
    public = public_key_of(private_key)
    return OKPKey.import_key(
        {"kty": "OKP", "crv": "Ed25519", "x": _encode_base64url(public), "d": _encode_base64url(private_key)}
    )


def assertion_of(private_key: bytes, network: str) -> str:
    """Create the client assertion that an agent exchanges for a token. `network` is the gateway's did:key."""
    did = did_from_public_key(public_key_of(private_key))
    claims = {"iss": did, "sub": did, "aud": network, "exp": int(time.time()) + ASSERTION_SECONDS // 2}
    return jwt.encode({"alg": ALGORITHMS[0]}, claims, signing_key(private_key), algorithms=ALGORITHMS)


def _verify_token(token: str, kind: str, key: OKPKey, now: float) -> tuple[dict[str, object], int]:
    """Verify a JWT's signature, type (`kind`) and expiry, and return its claims and expiry. Raises AccessDenied."""
    if len(token) > MAX_TOKEN:
        raise AccessDenied("token: too long")
    try:
        decoded = jwt.decode(token, key, algorithms=ALGORITHMS)
    except JoseError, ValueError:
        raise AccessDenied("token: was not issued by this network, or was altered") from None
    if decoded.header.get("typ", ASSERTION) != kind:
        raise AccessDenied("token: was issued for another purpose")
    claims = decoded.claims
    expires = claims.get("exp")
    if type(expires) is not int or expires < now:
        raise AccessDenied("token: has expired")
    return claims, expires
