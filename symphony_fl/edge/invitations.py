"""Invitations: short texts with which new devices join a network.

    HOST:PORT/NUMBER/TOKEN/AUTHORITY       server.example:9092/0/9vXx.../2fQz...

AUTHORITY is a digest of the CA certificate that signed the network's. The device fetches this public
certificate, and sends the token only to a server that it certifies. A token admits one key, once; the network
stores only its digest. An invitation to an autonomous run (`mesh/invitations.py`) follows after another slash, or
stands alone.
"""

from __future__ import annotations

import hashlib
import json
import re
import secrets
import ssl
import time
from base64 import urlsafe_b64encode
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

import httpx

from symphony_fl.edge.addresses import check_address
from symphony_fl.edge.admitted import MAX_FILE, read_key
from symphony_fl.mesh import invitations as run_invitations
from symphony_fl.refusals import Refusal
from symphony_fl.storage.folders import write_atomically
from symphony_fl.storage.private import EdgeError, private_folder

AUTHORITY_PATH = "/v1/join/authority"
JOIN_PATH = "/v1/join"
FOLDER = "invitations"
AUTHORITY = "network.pem"
NUMBER = "number"  # in a device's folder: that of its last invitation to a run
ACTIVE_RUN = "active-run"  # in the device's folder: the name of the run to resume
PEERS_PREFIX = "peers."  # marks an invitation to a run of `symphony train --peers`
RUN_INVITATION = "run-invitation"  # in a device's folder, until the agent has used it
MAX_JOIN = 4096  # maximum bytes of a join request
SECONDS = 30.0  # the device's timeout for the network
_TEXT = re.compile(
    r"(?P<superlink>[^/\s]+)/(?P<number>\d{1,6})/(?P<token>[\w-]{22})/(?P<authority>[\w-]{22})"
)


class NotInvited(Exception):
    """A join request was rejected. The message is the name of its counter."""


class UnreachableError(EdgeError):
    """The network did not answer a join request."""


@dataclass(frozen=True)
class Invitation:
    """A parsed invitation: the SuperLink's host:port, the agent's number, the token and the CA digest."""

    superlink: str
    number: int
    token: str
    authority: str

    def __str__(self) -> str:
        return f"{self.superlink}/{self.number}/{self.token}/{self.authority}"


def read_invitation(text: str) -> Invitation:
    """Parse an invitation. Raise EdgeError if it is malformed."""
    match = _TEXT.fullmatch(text.strip())
    if match is None:
        raise EdgeError("--join: must be HOST:PORT/NUMBER/TOKEN/AUTHORITY, as `symphony invite` prints it")
    check_address("--join", match["superlink"])
    return Invitation(match["superlink"], int(match["number"]), match["token"], match["authority"])


def split_invitation(text: str) -> tuple[Invitation | None, run_invitations.Invitation | None]:
    """Parse a `--join` value into (invitation to a network's server, invitation to an autonomous run).

    A part that the text lacks is None. Raises EdgeError if it is malformed, or is for a Flower app's peer.
    """
    text = "".join(text.split()).removeprefix(PEERS_PREFIX)
    head, _, tail = text.rpartition("/")
    if not tail.startswith(run_invitations.PREFIX):
        return read_invitation(text), None
    try:
        to_run = run_invitations.parse_invitation(tail)
    except Refusal as error:
        raise EdgeError(f"--join: {error}") from None
    if to_run.number < 0:
        raise EdgeError(
            "--join: this invitation is for a Flower app; use it with: python -m symphony_fl.flower APP --join"
        )
    return read_invitation(head) if head else None, to_run


def remove_invited(network: Path, number: int) -> bool:
    """Delete the admitted keys and unused invitations of agent `number` from a network's folder.

    Return whether there were any. Keys that were copied into `nodes/` by hand stay.
    """
    used = list(network.glob(f"nodes/invited-*.{number}.pub"))
    for file in network.glob(f"{FOLDER}/{'?' * 22}"):
        with suppress(OSError, ValueError):
            used += [file] if json.loads(file.read_bytes())["number"] == number else []
    for file in used:
        file.unlink(missing_ok=True)
    return bool(used)


def invite(network: Path, superlink: str, number: int, hours: float) -> Invitation:
    """Create a single-use invitation for agent `number`, and store its token's digest in the folder `network`.

    Parameters
    ----------
    superlink : the host:port at which devices reach the network.
    hours : the invitation's lifetime.
    """
    check_address("--server", superlink)
    authority = network / FOLDER / AUTHORITY
    token = secrets.token_urlsafe(16)
    until = {"number": number, "until": time.time() + 3600 * hours}
    write_atomically(private_folder(network / FOLDER) / _digest(token.encode()), json.dumps(until).encode())
    return Invitation(superlink, number, token, _digest(authority.read_bytes()))


class Invitations:
    """The network's side of invitations, which admits the keys of invited devices.

    Parameters
    ----------
    network : the network's folder.
    authority : its public CA certificate, as PEM.
    """

    def __init__(self, network: Path, authority: bytes) -> None:
        self.authority = authority
        self._folder = private_folder(network / FOLDER)
        self._nodes = network / "nodes"
        # `invite` reads this copy, since the CA may be the operator's own.
        write_atomically(self._folder / AUTHORITY, authority)

    def accept(self, body: bytes) -> None:
        """Admit the public key in a JSON join request, and use up its token. A repeat with the same key has no effect.

        `body` is a JSON object with the invitation's `token` and the node's OpenSSH ECDSA public `key`.

        Raises
        ------
        NotInvited
            The request is malformed, or its token unknown, expired or used by another key.
        """
        try:
            asked = json.loads(body)
            token = asked["token"].encode("ascii")
            key = asked["key"].encode("ascii")
        except ValueError, TypeError, KeyError, AttributeError, RecursionError:
            raise NotInvited("malformed_invitation") from None
        if len(key) > MAX_FILE or read_key(key) is None:
            raise NotInvited("no_key_of_a_node")
        name = _digest(token)
        admitted = next(self._nodes.glob(f"invited-{name}.*pub"), None)  # with or without a number
        if admitted is None:
            self._admit(self._folder / name, key)
        elif admitted.read_bytes() != key:
            raise NotInvited("invitation_used")

    def _admit(self, invitation: Path, key: bytes) -> None:
        """Store a key in `nodes/` and delete its invitation's file. Raises NotInvited if that is missing or expired."""
        try:
            terms = json.loads(invitation.read_bytes())
        except FileNotFoundError:
            raise NotInvited("not_invited") from None
        if time.time() > terms["until"]:
            raise NotInvited("invitation_expired")
        write_atomically(self._nodes / f"invited-{invitation.name}.{terms['number']}.pub", key)
        invitation.unlink()  # last, so that the same key is accepted again after a crash


def join(invitation: Invitation, device: Path, public_key: Path) -> Path:
    """Register a device's key with the network, unless already done. Return the path of the CA certificate.

    Raises
    ------
    EdgeError
        The network is unreachable, does not match the invitation, or rejects it.
    """
    authority = device / AUTHORITY
    joined = device / "joined"
    if joined.exists() and joined.read_text() == str(invitation):
        return authority
    url = f"https://{invitation.superlink}"
    try:
        certificate = _fetch_unverified(url + AUTHORITY_PATH)
        if _digest(certificate) != invitation.authority:
            raise EdgeError(
                f"--join: the certificate authority of {invitation.superlink} does not match the invitation"
            )
        write_atomically(authority, certificate)
        body = {"token": invitation.token, "key": public_key.read_text("ascii")}
        trusted = ssl.create_default_context(cafile=str(authority))
        response = httpx.post(url + JOIN_PATH, json=body, verify=trusted, timeout=SECONDS, trust_env=False)
    except (httpx.HTTPError, ssl.SSLError) as error:
        raise UnreachableError(f"--join: {invitation.superlink} cannot be reached ({error})") from None
    if response.status_code != 200:
        raise EdgeError(f"--join: the network rejected this invitation ({response.text[:200]})")
    write_atomically(joined, str(invitation).encode())
    return authority


def _fetch_unverified(url: str) -> bytes:
    """Download a certificate without TLS verification, stopping after `MAX_FILE` bytes. The result is untrusted."""
    content = b""
    with httpx.stream("GET", url, verify=False, timeout=SECONDS, trust_env=False) as response:
        for chunk in response.iter_bytes(MAX_FILE):
            content += chunk
            if len(content) > MAX_FILE:
                break
    return content


def _digest(data: bytes) -> str:
    """Return the first 16 bytes of the SHA-256 as URL-safe base64."""
    return urlsafe_b64encode(hashlib.sha256(data).digest()[:16]).rstrip(b"=").decode()
