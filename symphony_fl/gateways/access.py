"""Who may do what: OAuth 2 bearer tokens, each bound to a did:key and to the roles it has in the ledger.

An agent proves that it holds its key by a signed assertion (RFC 7523) and gets a token for an hour. The owner of the
gateway's folder can issue one directly. Roles are those of section 5.2; the gateway's own agent grants them, and whom
it made `core` (`symphony grant`). A role that is taken back ends at once: every request looks it up.

Access tokens, assertions and sign-in links are all signed by did:keys. Each says which of them it is (`typ`) and is
taken for nothing else. No token renews itself.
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
SECONDS = 3600  # that a token holds
ASSERTION_SECONDS = 300  # that an assertion holds at most
LINK_SECONDS = 600  # that a sign-in link holds
MOST_USED = 10_000  # assertions and links remembered at a time, against replay
MAX_TOKEN = 4096  # characters

Roles = Callable[[str], Collection[str]]
"""did:key -> its roles; none for a stranger."""


class AccessDenied(Exception):
    """A token or an assertion that is not accepted; the message says why."""


@dataclass(frozen=True)
class Caller:
    """Who sent a request. roles: those of its token that it still has."""

    did: str
    roles: frozenset[str]


class Access:
    """Issues tokens and checks them.

    Parameters
    ----------
    private_key : of the gateway's agent, 32 raw bytes. Its did:key names the network that a token is for.
    roles : of agents, as of now.
    """

    def __init__(self, private_key: bytes, roles: Roles) -> None:
        self.did = did_from_public_key(public_key_of(private_key))
        self._key = signing_key(private_key)
        self._roles = roles
        self._used: dict[str, float] = {}  # assertion or link -> when it expires, oldest first
        self._using = threading.Lock()

    def issue(self, did: str, roles: Sequence[str], seconds: float = SECONDS) -> str:
        """A token for that agent."""
        return self._issued(TOKEN, did, roles, seconds)

    def link(self) -> str:
        """What signs a browser in once, as the gateway's own agent."""
        return self._issued(LINK, self.did, sorted(self._roles(self.did)), LINK_SECONDS)

    def open_link(self, link: str, seconds: float) -> str:
        """A token for who has the link.

        Raises
        ------
        AccessDenied
            It is forged, expired or was used before.
        """
        now = time.time()
        claims, expires = _opened(link, LINK, self._key, now)
        self._use_once(link.rpartition(".")[2], expires, now)
        return self.issue(self.did, str(claims["scope"]).split(), seconds)

    def _issued(self, kind: str, did: str, roles: Sequence[str], seconds: float) -> str:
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
        """(a token, its roles) for who holds the key of a did:key. scope: roles asked for, "" for all it has.

        Raises
        ------
        AccessDenied
            The assertion is forged, replayed, too old or for another network, or the agent lacks a role.
        """
        now = time.time()
        did = _subject(assertion)
        held = set(self._roles(did))
        wanted = scope.split() or sorted(held)
        if not wanted or not held.issuperset(wanted):  # first: strangers must not fill what is remembered
            raise AccessDenied(f"{did} has no role {scope or 'in this network'}")
        claims, expires = _opened(assertion, ASSERTION, _public_key(did), now)
        if claims.get("aud") != self.did or claims.get("iss") != did:
            raise AccessDenied(f"assertion: must be issued by {did} for {self.did}")
        if expires > now + ASSERTION_SECONDS:
            raise AccessDenied(f"assertion: must expire within {ASSERTION_SECONDS} seconds")
        self._use_once(assertion.rpartition(".")[2], expires, now)
        return self.issue(did, wanted), wanted

    def check(self, token: str) -> Caller:
        """Who sent this token.

        Raises
        ------
        AccessDenied
            It is forged, expired or of another network.
        """
        claims, _ = _opened(token, TOKEN, self._key, time.time())
        did = claims.get("sub")
        if claims.get("aud") != self.did or not isinstance(did, str):
            raise AccessDenied("token: was issued for another network")
        return Caller(did, frozenset(str(claims.get("scope", "")).split()) & set(self._roles(did)))

    def _use_once(self, signature: str, until: float, now: float) -> None:
        with self._using:
            while self._used and (oldest := next(iter(self._used))) and self._used[oldest] < now:
                del self._used[oldest]
            if signature in self._used:
                raise AccessDenied("this sign-in link or assertion was already used; create a new one")
            if len(self._used) >= MOST_USED:
                raise AccessDenied("too many sign-in attempts; try again later")
            self._used[signature] = until


def _subject(assertion: str) -> str:
    """The did:key that an assertion says it is of; nothing is checked yet."""
    if len(assertion) > MAX_TOKEN:
        raise AccessDenied("assertion: too long")
    try:
        did = json.loads(_bytes(assertion.split(".")[1]))["sub"]
    except (IndexError, KeyError, TypeError, ValueError):
        raise AccessDenied("assertion: must be a JSON web token with a subject") from None
    return str(did)


def _public_key(did: str) -> OKPKey:
    try:
        public = public_key_from_did(did)
    except IdentityError as error:
        raise AccessDenied(f"assertion: its subject must be a did:key ({error})") from None
    return OKPKey.import_key({"kty": "OKP", "crv": "Ed25519", "x": _base64(public)})


def _base64(data: bytes) -> str:
    return base64.urlsafe_b64encode(data).rstrip(b"=").decode()


def _bytes(text: str) -> bytes:
    return base64.urlsafe_b64decode(text + "=" * (-len(text) % 4))


def signing_key(private_key: bytes) -> OKPKey:
    """An agent's key as JOSE has it."""
    public = public_key_of(private_key)
    return OKPKey.import_key(
        {"kty": "OKP", "crv": "Ed25519", "x": _base64(public), "d": _base64(private_key)}
    )


def assertion_of(private_key: bytes, network: str) -> str:
    """What an agent sends to get a token. network: did:key of the gateway."""
    did = did_from_public_key(public_key_of(private_key))
    claims = {"iss": did, "sub": did, "aud": network, "exp": int(time.time()) + ASSERTION_SECONDS // 2}
    return jwt.encode({"alg": ALGORITHMS[0]}, claims, signing_key(private_key), algorithms=ALGORITHMS)


def _opened(token: str, kind: str, key: OKPKey, now: float) -> tuple[dict[str, object], int]:
    """(the claims of a token of this kind behind a signature that holds, when they expire)."""
    if len(token) > MAX_TOKEN:
        raise AccessDenied("token: too long")
    try:
        found = jwt.decode(token, key, algorithms=ALGORITHMS)
    except (JoseError, ValueError):
        raise AccessDenied("token: was not issued by this network, or was altered") from None
    if found.header.get("typ", ASSERTION) != kind:
        raise AccessDenied("token: was issued for another purpose")
    claims = found.claims
    expires = claims.get("exp")
    if type(expires) is not int or expires < now:
        raise AccessDenied("token: has expired")
    return claims, expires
