"""Authorization by OAuth 2 bearer tokens, each bound to a did:key and its roles in the ledger.

An agent proves possession of its key with a signed assertion (RFC 7523) and receives a token valid for an
hour. Its roles are those of section 5.2, granted by the gateway's own agent or by a `core` member (`symphony grant`).
Every request looks them up, so revocation is immediate. The owner of the gateway's folder can also issue a token to a
named person (`people.py`), who has the roles in it until it expires.

Access tokens, assertions, sign-in links and sessions are all signed by did:keys. Each declares its type (`typ`) and is
accepted only as that type. A token cannot be used to renew itself.
"""

from __future__ import annotations

import base64
import hashlib
import json
import secrets
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from typing import Final, Protocol

from joserfc import jwt
from joserfc.errors import JoseError
from joserfc.jwk import OKPKey

from symphony_fl.gateways.people import OWNER, identify_person
from symphony_fl.identity.did_key import (
    IdentityError,
    did_from_public_key,
    public_key_from_did,
    public_key_of,
)

ALGORITHMS = ["Ed25519"]  # RFC 9864
TOKEN: Final = "at+jwt"  # RFC 9068
LINK: Final = "sign-in+jwt"
SESSION: Final = "session+jwt"
ASSERTION: Final = "JWT"
SECONDS = 3600  # lifetime of a token
ASSERTION_SECONDS = 300  # maximum lifetime of an assertion
LINK_SECONDS = 600  # lifetime of a sign-in link
SESSION_SECONDS = 24 * 3600  # maximum lifetime of a session
MOST_USED = 10_000  # spent and unexpired credentials, beyond which no assertion is accepted
MAX_TOKEN = 4096  # characters

Roles = Callable[[str], Collection[str]]
"""Maps a did:key to its roles; empty for an unknown one."""


class AccessDenied(Exception):
    """A token or an assertion was rejected. The message gives the reason."""


class SpentTokens(Protocol):
    """The digests of the credentials that must not work again. They survive a restart."""

    def spend(self, digest: str, expires: float) -> bool:
        """Store a digest until the Unix time `expires`. Return False if it is already stored."""

    def is_spent(self, digest: str) -> bool:
        """Return whether a digest is stored."""

    def count_spent(self) -> int:
        """Return the number of digests that have not expired."""


@dataclass(frozen=True)
class Caller:
    """An authenticated caller, with the unrevoked `roles` of its token. Only a person has a `name`."""

    did: str
    roles: frozenset[str]
    name: str = ""


def issue_personal_token(private_key: bytes, name: str, roles: Sequence[str], seconds: float) -> str:
    """Sign an access token for the person with this normalized name, with the gateway's key."""
    caller = Caller(identify_person(private_key, name), frozenset(roles), name)
    return _sign_token(private_key, TOKEN, caller, time.time() + seconds)


class Access:
    """Issues and verifies tokens. Its methods raise AccessDenied for a forged, expired or spent credential.

    Parameters
    ----------
    private_key : the gateway agent's key, 32 raw bytes. Its did:key is the audience of the tokens.
    roles : looks up an agent's current roles.
    """

    def __init__(self, private_key: bytes, roles: Roles, spent: SpentTokens) -> None:
        self.did = did_from_public_key(public_key_of(private_key))
        self._private_key = private_key
        self._key = signing_key(private_key)
        self._roles = roles
        self._spent = spent

    def issue(self, did: str, roles: Sequence[str], seconds: float = SECONDS) -> str:
        """Sign an access token for an agent with these roles, valid for `seconds`. Roles are checked only on use."""
        return _sign_token(self._private_key, TOKEN, Caller(did, frozenset(roles)), time.time() + seconds)

    def link(self) -> str:
        """Create a single-use link token that signs a browser in as the owner."""
        owner = Caller(self.did, frozenset(self._roles(self.did)), OWNER)
        return _sign_token(self._private_key, LINK, owner, time.time() + LINK_SECONDS)

    def open_link(self, link: str) -> str:
        """Redeem a sign-in link for a session."""
        caller, expires = self._read_token(link, LINK)
        self._use_once(link, expires)
        return _sign_token(self._private_key, SESSION, caller, time.time() + SESSION_SECONDS)

    def open_session(self, token: str) -> str:
        """Return a session for an access token's caller, which ends no later than that token."""
        caller, expires = self._read_token(token, TOKEN)
        return _sign_token(self._private_key, SESSION, caller, min(expires, time.time() + SESSION_SECONDS))

    def check_session(self, session: str) -> Caller:
        """Return the caller of a session that has not ended. This reads the database."""
        caller = self.check(session, SESSION)
        if self._spent.is_spent(_hash_token(session)):
            raise AccessDenied("the session has ended; sign in again")
        return caller

    def end_session(self, session: str) -> None:
        """Make every copy of a session invalid."""
        self._spent.spend(_hash_token(session), self._read_token(session, SESSION)[1])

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
        if self._spent.count_spent() >= MOST_USED:
            raise AccessDenied("too many sign-in attempts; try again later")
        self._use_once(assertion, expires)
        return self.issue(did, requested), requested

    def check(self, token: str, kind: str = TOKEN) -> Caller:
        """Verify a token's signature and expiry, and return its caller."""
        return self._read_token(token, kind)[0]

    def _read_token(self, token: str, kind: str) -> tuple[Caller, int]:
        """Return the caller and the expiry of a token that this gateway has signed."""
        claims, expires = _verify_token(token, kind, self._key, time.time())
        did = claims.get("sub")
        if claims.get("aud") != self.did or not isinstance(did, str):
            raise AccessDenied("token: was issued for another network")
        name = str(claims.get("name", ""))
        roles = frozenset(str(claims.get("scope", "")).split())
        return Caller(did, roles if name else roles & set(self._roles(did)), name), expires

    def _use_once(self, token: str, expires: float) -> None:
        if not self._spent.spend(_hash_token(token), expires):
            raise AccessDenied("this sign-in link or assertion was already used; create a new one")


def _sign_token(private_key: bytes, kind: str, caller: Caller, expires: float) -> str:
    """Return a JWT of the type `kind` with the caller's roles as its scope, valid until the Unix time `expires`."""
    gateway = did_from_public_key(public_key_of(private_key))
    claims = {
        "iss": gateway,
        "aud": gateway,
        "sub": caller.did,
        "name": caller.name,
        "scope": " ".join(sorted(caller.roles)),
        "iat": int(time.time()),
        "exp": int(expires),
        "jti": secrets.token_urlsafe(12),
    }
    return jwt.encode(
        {"alg": ALGORITHMS[0], "typ": kind}, claims, signing_key(private_key), algorithms=ALGORITHMS
    )


def _hash_token(token: str) -> str:
    """Return a digest of a JWT's signed part. Its signature has several spellings in base64."""
    return hashlib.sha256(token.rpartition(".")[0].encode()).hexdigest()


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
