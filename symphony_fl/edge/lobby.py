"""The agreement on a task before a run of `symphony train --peers` starts.

The founder serves a draft manifest, which lists no members, at the address that its agent takes over later. Each
invited device may state its number of rows, accepts the draft, and names the labels that it adds. Neither is part of a
run's identity, so the same invitation then admits the device to the run.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Annotated, Literal

from pydantic import Field, StrictBytes, StrictInt, StrictStr, TypeAdapter

from symphony_fl.config.options import Recipe
from symphony_fl.config.rows import MAX_LABELS
from symphony_fl.edge.device import Device, lock_device
from symphony_fl.edge.membership import LOAD_SECONDS
from symphony_fl.exchange.messages.session import hash_run
from symphony_fl.exchange.replication.packets import hash_blob
from symphony_fl.exchange.replication.records import open_claim
from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.identity.key_file import KEY_FILE, open_key_file
from symphony_fl.mesh.endpoint import Endpoint, EndpointError, open_device_endpoint
from symphony_fl.mesh.invitations import Invitation, Manifest, issue_invitation, seal_manifest
from symphony_fl.mesh.joining import VERSION, InvitationRejectedError, Joiner, JoinError
from symphony_fl.refusals import Expired, Malformed, Oversized, Refusal, Replayed
from symphony_fl.storage.private import EdgeError

INVITATION_SECONDS = 24 * 3600.0
POLL_SECONDS = 2.0
MAX_LABEL_LENGTH = 64
MAX_ROWS = 10**9
_Labels = Annotated[
    list[Annotated[StrictStr, Field(min_length=1, max_length=MAX_LABEL_LENGTH)]], Field(max_length=MAX_LABELS)
]
_REQUEST: TypeAdapter[tuple[int, str, bytes, int | list[str]]] = TypeAdapter(
    tuple[int, Literal["manifest"], StrictBytes, StrictInt]
    | tuple[int, Literal["rows"], StrictBytes, Annotated[StrictInt, Field(ge=1, le=MAX_ROWS)]]
    | tuple[int, Literal["accept"], StrictBytes, _Labels]
)


class Lobby:
    """The founder's side, for the run `name` with the recipe `draft`. `say` receives lines for the user."""

    def __init__(self, operator_key: bytes, name: str, draft: Recipe, say: Callable[[str], None]) -> None:
        self._key = operator_key
        self._name = name
        self._draft = draft
        self._say = say
        self._run = hash_run(name, draft.identity)
        self._manifest = seal_manifest(
            operator_key, self._run, Manifest(name, draft.to_portable_json(), [], hash_blob(b""))
        )
        self._keys: dict[int, str] = {}
        self._labels: dict[int, list[str]] = {0: draft.tasks.rows[0].labels}
        self.rows: dict[int, int] = {}  # the numbers of rows that members have claimed
        self._changed = threading.Condition()

    def serve(self, endpoint: Endpoint, did: str) -> list[Invitation]:
        """Answer joiners on the endpoint of the key `did`, and return an invitation for each other member."""
        if not (endpoint.addresses() or endpoint.relay):
            raise EdgeError("this machine has no network address; name one with --direct IP:PORT")
        endpoint.sponsor = self.answer
        endpoint.join_request_bytes += MAX_LABELS * (4 * MAX_LABEL_LENGTH + 3)
        terms = INVITATION_SECONDS, {did: endpoint.addresses()}, endpoint.relay
        return [
            issue_invitation(self._key, self._name, self._run, member, *terms)
            for member in range(1, self._draft.agents)
        ]

    def wait(self) -> list[str]:
        """Block until every member has accepted, and return all labels, the founder's first. Raises EdgeError."""
        with self._changed:
            if not self._changed.wait_for(
                lambda: len(self._labels) == self._draft.agents, INVITATION_SECONDS
            ):
                raise EdgeError("the invitations expired before everyone joined; run the command again")
            return [label for member in sorted(self._labels) for label in self._labels[member]]

    def answer(self, did: str, request: bytes) -> bytes:
        """Return the reply to an untrusted request from the key `did`. A rejection is returned by name."""
        try:
            _, action, signed, argument = _REQUEST.validate_python(unpack(request, "join request", VERSION))
            claim = open_claim(signed, self._run, did_from_public_key(public_key_of(self._key)))
            with self._changed:
                others = [key for member, key in self._keys.items() if member != claim.number]
                if claim.did != did or self._keys.get(claim.number, did) != did or did in others:
                    raise Replayed("the invitation or the key is in use")
                if time.time() > claim.expires:
                    raise Expired("the invitation has expired")
                if isinstance(argument, list):
                    self._accept(claim.number, did, argument)
                elif action == "rows" and len(self._labels) < self._draft.agents:
                    self._keys[claim.number] = did
                    self.rows[claim.number] = argument
                return pack([VERSION, "", self._manifest if action == "manifest" else len(self._labels)])
        except ValueError as error:
            return pack([VERSION, error.name if isinstance(error, Refusal) else Malformed.name, b""])

    def _accept(self, member: int, did: str, labels: list[str]) -> None:
        """Record a member's acceptance and labels, unless the lobby is complete. Raises Refusal."""
        if self._labels.get(member) == labels or len(self._labels) == self._draft.agents:
            return
        if labels and not (self._labels[0] and all(map(can_share_label, labels))):
            raise Malformed("the labels do not fit the task")
        if (
            len({label for listed in (self._labels | {member: labels}).values() for label in listed})
            > MAX_LABELS
        ):
            raise Oversized("too many labels")
        self._keys[member] = did
        self._labels[member] = labels
        added = f" and adds the labels {', '.join(map(repr, labels))}" if labels else ""
        self._say(f"member {member} accepted{added}; {len(self._labels)} of {self._draft.agents} are ready")
        self._changed.notify_all()


def can_share_label(label: str) -> bool:
    """Return whether a label is one short, printable line."""
    return (
        len(label) <= MAX_LABEL_LENGTH and label == label.strip() and label.replace("\xa0", " ").isprintable()
    )


@contextmanager
def borrow_endpoint(device: Device, relay: str) -> Iterator[tuple[Endpoint, str]]:
    """Yield the endpoint and did:key of a device that is not running, then free its port. Raises EdgeError."""
    with lock_device(device.folder):
        key = open_key_file(device.folder / KEY_FILE)
        try:
            endpoint = open_device_endpoint(
                device.folder, key.private_key, device.direct, device.announce, relay
            )
            try:
                yield endpoint, key.did
            finally:
                endpoint.close()
        except (EndpointError, JoinError) as error:
            raise EdgeError(str(error)) from None


def await_start(joiner: Joiner, labels: Sequence[str], members: int, say: Callable[[str], None]) -> Manifest:
    """Accept the draft with further `labels`, and return the manifest once the run of `members` devices has started.

    The founder is silent while it loads its model. Raises JoinError after a rejection, or `LOAD_SECONDS` of silence.
    """
    shown = ""
    contact = time.monotonic()
    while True:
        try:
            if (manifest := joiner.fetch_manifest()).keys:
                return manifest
            line, contact = f"{joiner.accept_draft(labels)} of {members} members are ready", time.monotonic()
        except JoinError as error:
            if isinstance(error, InvitationRejectedError) or time.monotonic() - contact > LOAD_SECONDS:
                raise
            line = "waiting for the founder, which is loading the model or has stopped ..."
        if line != shown:
            say(shown := line)
        time.sleep(POLL_SECONDS)
