"""Invitations: one short text with which a fresh device joins a network.

    HOST:PORT/NUMBER/TOKEN/AUTHORITY       server.example:9092/0/9vXx.../2fQz...

AUTHORITY is a digest of the certificate that the network's own is signed by. The device fetches that certificate, which
is no secret, and shows the token to no server that lacks it. The token admits one key, once; the network keeps only its
digest.
"""

from __future__ import annotations

import hashlib
import json
import re
import secrets
import ssl
import time
from base64 import urlsafe_b64encode
from dataclasses import dataclass
from pathlib import Path

import httpx

from symphony_fl.edge.addresses import check_address
from symphony_fl.edge.admitted import MAX_FILE, read_key
from symphony_fl.storage.folders import write_atomically
from symphony_fl.storage.private import EdgeError, private_folder

AUTHORITY_PATH, JOIN_PATH = "/v1/join/authority", "/v1/join"
FOLDER, AUTHORITY = "invitations", "network.pem"
MAX_JOIN = 4096  # bytes of a request to join
SECONDS = 30.0  # a device waits for the network
_TEXT = re.compile(
    r"(?P<superlink>[^/\s]+)/(?P<number>\d{1,6})/(?P<token>[\w-]{22})/(?P<authority>[\w-]{22})"
)


class NotInvited(Exception):
    """A request to join that the network does not take; the message is the name that it is counted under."""


@dataclass(frozen=True)
class Invitation:
    """What the text says. superlink: host:port; number: of the agent; authority: digest of a certificate."""

    superlink: str
    number: int
    token: str
    authority: str

    def __str__(self) -> str:
        return f"{self.superlink}/{self.number}/{self.token}/{self.authority}"


def read_invitation(text: str) -> Invitation:
    """The invitation in a text. Raises EdgeError where there is none."""
    found = _TEXT.fullmatch(text.strip())
    if found is None:
        raise EdgeError("--join: must be HOST:PORT/NUMBER/TOKEN/AUTHORITY, as `symphony invite` prints it")
    check_address("--join", found["superlink"])
    return Invitation(found["superlink"], int(found["number"]), found["token"], found["authority"])


def invite(network: Path, superlink: str, number: int, hours: float) -> Invitation:
    """A new invitation to the network that runs in this folder.

    Parameters
    ----------
    superlink : host:port at which devices reach it.
    hours : for which it can be used.
    """
    check_address("--server", superlink)
    authority = network / FOLDER / AUTHORITY
    token = secrets.token_urlsafe(16)
    until = {"number": number, "until": time.time() + 3600 * hours}
    write_atomically(private_folder(network / FOLDER) / _digest(token.encode()), json.dumps(until).encode())
    return Invitation(superlink, number, token, _digest(authority.read_bytes()))


class Invitations:
    """The network's side: whom to admit.

    Parameters
    ----------
    network : its folder.
    authority : its certificate, PEM, which every device may have.
    """

    def __init__(self, network: Path, authority: bytes) -> None:
        self.authority = authority
        self._folder, self._nodes = private_folder(network / FOLDER), network / "nodes"
        write_atomically(self._folder / AUTHORITY, authority)  # for `invite`: it may be the operator's own

    def accept(self, body: bytes) -> None:
        """Admit the key in a request to join. Asking again with the same key changes nothing.

        Raises
        ------
        NotInvited
            The request is malformed, or its token unknown, expired or used by another key.
        """
        try:
            asked = json.loads(body)
            token, key = asked["token"].encode("ascii"), asked["key"].encode("ascii")
        except (ValueError, TypeError, KeyError, AttributeError, RecursionError):
            raise NotInvited("malformed_invitation") from None
        if len(key) > MAX_FILE or read_key(key) is None:
            raise NotInvited("no_key_of_a_node")
        name = _digest(token)
        admitted, invitation = self._nodes / f"invited-{name}.pub", self._folder / name
        if not admitted.exists():
            self._admit(invitation, admitted, key)
        elif admitted.read_bytes() != key:
            raise NotInvited("invitation_used")

    def _admit(self, invitation: Path, admitted: Path, key: bytes) -> None:
        try:
            until = json.loads(invitation.read_bytes())["until"]
        except FileNotFoundError:
            raise NotInvited("not_invited") from None
        if time.time() > until:
            raise NotInvited("invitation_expired")
        write_atomically(admitted, key)
        invitation.unlink()  # last: killed before it, the same key is taken again


def join(invitation: Invitation, device: Path, public_key: Path) -> Path:
    """Have the network admit a device's key, unless it has; the authority's certificate.

    Raises
    ------
    EdgeError
        The network cannot be reached, is another one, or does not take the invitation.
    """
    authority, joined = device / AUTHORITY, device / "joined"
    if joined.exists() and joined.read_text() == str(invitation):
        return authority
    url = f"https://{invitation.superlink}"
    try:
        certificate = _fetched(url + AUTHORITY_PATH)
        if _digest(certificate) != invitation.authority:
            raise EdgeError(
                f"--join: the certificate authority of {invitation.superlink} does not match the invitation"
            )
        write_atomically(authority, certificate)
        body = {"token": invitation.token, "key": public_key.read_text("ascii")}
        trusted = ssl.create_default_context(cafile=str(authority))
        answer = httpx.post(url + JOIN_PATH, json=body, verify=trusted, timeout=SECONDS, trust_env=False)
    except (httpx.HTTPError, ssl.SSLError) as error:
        raise EdgeError(f"--join: {invitation.superlink} cannot be reached ({error})") from None
    if answer.status_code != 200:
        raise EdgeError(f"--join: the network rejected this invitation ({answer.text[:200]})")
    write_atomically(joined, str(invitation).encode())
    return authority


def _fetched(url: str) -> bytes:
    """What anybody may have said at this address; no more of it than a certificate has."""
    found = b""
    with httpx.stream("GET", url, verify=False, timeout=SECONDS, trust_env=False) as answer:
        for piece in answer.iter_bytes(MAX_FILE):
            found += piece
            if len(found) > MAX_FILE:
                break
    return found


def _digest(data: bytes) -> str:
    """16 bytes of its SHA-256, as text."""
    return urlsafe_b64encode(hashlib.sha256(data).digest()[:16]).rstrip(b"=").decode()
