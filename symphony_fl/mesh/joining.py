"""Admission to a running network through any member, the sponsor.

Every request carries the joiner's claim, and QUIC proves that the joiner holds the claimed key.

    manifest   the run's signed description, so that the joiner can check and load it first
    start      a chunk of the initial weights
    join       records the claim, and returns the records and addresses. The state follows by replication.

A joiner repeats `join`, with the round of its record, at members that may have missed that record.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import suppress
from logging import getLogger
from typing import Annotated, Any, Literal, NamedTuple

from pydantic import Field, StrictBytes, StrictStr, TypeAdapter

from symphony_fl.errors import PublicError
from symphony_fl.exchange.replication.packets import MAX_RECORDS, Count, Record
from symphony_fl.exchange.replication.records import MemberLog, open_claim
from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.mesh.addresses import checked_addresses
from symphony_fl.mesh.assignment import Assignment
from symphony_fl.mesh.endpoint import Endpoint
from symphony_fl.mesh.invitations import Invitation, Manifest, open_manifest
from symphony_fl.mesh.loop import RoundLoop
from symphony_fl.mesh.mail_handler import Destination
from symphony_fl.refusals import (
    Expired,
    Malformed,
    Oversized,
    Refusal,
    Replayed,
    Revoked,
    TooMany,
    WrongState,
)

CHUNK_BYTES = 2 << 20
VERSION = 1
_REASONS = {
    Expired.name: "it has expired",
    Replayed.name: "it was already used, or this key is already a member under another number",
    Revoked.name: "its number was revoked",
    Oversized.name: "the task would have too many labels",
    TooMany.name: "the run admits no further members",
}

logger = getLogger("flwr")


class JoinError(PublicError, RuntimeError):
    """No member of the run could be reached, or answered properly. A later attempt may succeed."""


class InvitationRejectedError(JoinError):
    """The members that were reached rejected the invitation."""


class Welcome(NamedTuple):
    """A sponsor's answer to a join. `seconds` is the remaining training time plus one, or 0 without a limit."""

    records: Annotated[list[Record], Field(max_length=MAX_RECORDS)]
    addresses: list[tuple[Count, list[StrictStr]]]
    keys: list[tuple[Count, StrictStr]]  # current ones, which `rotations` must lead to
    rotations: StrictBytes
    seconds: Count


Action = Literal["manifest", "start", "join"]
_REQUEST: TypeAdapter[tuple[int, Action, bytes, int]] = TypeAdapter(tuple[int, Action, StrictBytes, Count])
_WELCOME = TypeAdapter(Welcome)
_BYTES = TypeAdapter(StrictBytes)


def answer_joiner(loop: RoundLoop[Any], addresses: list[str], did: str, request: bytes) -> bytes:
    """Check a joiner's claim, and return the serialized reply to its `manifest`, `start` or `join` request.

    `start` gets a chunk of the initial weights. `join` admits the key `did` and gets a `Welcome`, which includes this
    member's `addresses`. A rejection is counted, logged and returned by name, not raised.
    """
    try:
        try:
            _, action, claim, offset = _REQUEST.validate_python(unpack(request, "join request", VERSION))
        except ValueError:
            raise Malformed("the join request is malformed") from None
        loop.check_claim(claim, did)
        if action == "manifest":
            return pack([VERSION, "", loop.assignment.manifest])
        if action == "start":
            return pack([VERSION, "", bytes(loop.read_start()[offset : offset + CHUNK_BYTES])])
        with loop.lock:
            loop.admit(claim, did, offset)
            book = {**loop.assignment.addresses, loop.number: tuple(addresses)}
            welcome = Welcome(
                loop.replicator.log.list_records(),
                [(member, list(book[member])) for member in book if member in loop.replicator.roster],
                list(loop.replicator.keys.items()),
                loop.read_rotations(),
                0 if loop.seconds_left is None else 1 + round(loop.seconds_left),
            )
        return pack([VERSION, "", welcome])
    except Refusal as error:
        loop.count_rejection("invitation", error)
        logger.warning("rejected an invitation: %s", error)
        return pack([VERSION, error.name, b""])


def build_introduction(loop: RoundLoop[Any]) -> bytes | None:
    """Return the request that repeats a member's join, or None if its current key has no join record."""
    record = loop.replicator.log.find_join(loop.number, loop.replicator.roster[loop.number])
    return None if record is None else pack([VERSION, "join", record.order, record.round])


def merge_welcome(loop: RoundLoop[Any], sponsor: int, reply: bytes) -> None:
    """Merge the records in a member's answer to `build_introduction`. Rejections and invalid answers are ignored.

    `reply` is the output of `answer_joiner` at the member with the id `sponsor`.
    """
    with suppress(ValueError), loop.lock:
        _, _, fields = unpack(reply, "join reply", VERSION)
        loop.replicator.add_records(_WELCOME.validate_python(fields).records, sponsor, loop.clock())


class Joiner:
    """The requests of an invitation's holder. Each tries the sponsors in turn, and raises JoinError.

    Parameters
    ----------
    did : the key of `endpoint`
    """

    def __init__(self, endpoint: Endpoint, invitation: Invitation, did: str) -> None:
        self._endpoint = endpoint
        self._invitation = invitation
        self._did = did
        self._sponsors = list(invitation.sponsors)
        self._manifest = b""

    def fetch_manifest(self) -> Manifest:
        """Fetch and verify the run's manifest."""

        def read(data: object) -> Manifest:
            """Store the sponsor's reply as the signed manifest, then verify and parse it."""
            self._manifest = _BYTES.validate_python(data)
            return open_manifest(self._manifest, self._invitation.run, self._invitation.operator)

        return self._ask("manifest", read)

    def share_rows(self, count: int) -> None:
        """State this member's number of rows to the founder of a run that has not started."""
        self._ask("rows", TypeAdapter[int](Count).validate_python, count)

    def accept_draft(self, labels: Sequence[str]) -> int:
        """Accept the task of a run that has not started, add `labels` to it, and return the number of ready members."""
        return self._ask("accept", TypeAdapter[int](Count).validate_python, list(labels))

    def fetch_start(self, size: int, is_valid: Callable[[bytes], bool]) -> bytes:
        """Download the run's initial weights of `size` bytes, starting over at another member if `is_valid` fails.

        Raises JoinError if no attempt yields valid weights.
        """
        data = bytearray()

        def read(chunk: object) -> None:
            """Append the next chunk of the weights to `data`. Raises WrongState if it has the wrong size."""
            if len(chunk := _BYTES.validate_python(chunk)) != min(CHUNK_BYTES, size - len(data)):
                raise WrongState("a chunk of the initial weights has the wrong size")
            data.extend(chunk)

        for _ in self._invitation.sponsors:
            while len(data) < size:
                self._ask("start", read, len(data))
            if is_valid(bytes(data)):
                return bytes(data)
            data.clear()
            self._sponsors.append(self._sponsors.pop(0))
        raise JoinError("the members' initial weights do not match the run's manifest")

    def join(self, now: float) -> tuple[Assignment, Welcome]:
        """Have a member record this key's join, and return the assignment to store and that member's reply.

        The join is repeated at the other listed members, and their records and addresses are merged. Call
        `fetch_manifest` first. `now` is Unix time. Raises JoinError.
        """
        run = self._invitation.run
        operator = self._invitation.operator
        agent_id = open_claim(self._invitation.claim(self._did), run, operator).number

        def read(fields: object) -> tuple[Assignment, Welcome, int]:
            """Parse a sponsor's reply into the assignment, the reply itself and the round of the join record.

            Raises WrongState if its records lack this key's join.
            """
            welcome = _WELCOME.validate_python(fields)
            log = MemberLog(run, operator, 0, welcome.records)
            if (record := log.find_join(agent_id, self._did)) is None:
                raise WrongState("the sponsor did not record the join")
            assignment = Assignment(
                operator=operator,
                deadline=now + welcome.seconds - 1 if welcome.seconds else None,
                addresses={member: checked_addresses(addresses) for member, addresses in welcome.addresses},
                manifest=self._manifest,
                records=log.list_records(),
            )
            return assignment, welcome, record.round

        assignment, welcome, first = self._ask("join", read)
        # A revoked sponsor may not know of its revocation, or hide it, so the others are asked too.
        for sponsor in self._sponsors[1:]:
            self._sponsors = [sponsor]
            with suppress(JoinError, Refusal):
                other, _, _ = self._ask("join", read, first)
                assignment.records = MemberLog(
                    run, operator, 0, assignment.records + other.records
                ).list_records()
                assignment.addresses = other.addresses | assignment.addresses
        return assignment, welcome

    def _ask[T](
        self,
        action: Action | Literal["accept", "rows"],
        read: Callable[[object], T],
        argument: int | list[str] = 0,
    ) -> T:
        """Send a request to each listed member in turn, until `read` parses a reply, and return its result.

        Members that fail move to the end of the list. `argument` is the byte offset for "start", the earliest round
        for "join", the count for "rows", and the labels for "accept".
        If all fail, raises InvitationRejectedError if any rejected the invitation, else JoinError.
        """
        request = pack([VERSION, action, self._invitation.claim(self._did), argument])
        rejection = ""
        for sponsor in list(self._sponsors):
            reply = self._endpoint.call(Destination(sponsor[0], tuple(sponsor[1]), request))
            try:
                _, error, value = unpack(reply or b"", "join reply", VERSION)
                if not error:
                    return read(value)
                rejection = _REASONS.get(str(error), "it is not valid for the run that they are in")
            except ValueError:  # unreachable, or an invalid answer
                pass
            self._sponsors.append(self._sponsors.pop(0))
        if rejection:
            raise InvitationRejectedError(
                f"the members rejected the invitation: {rejection}; ask for a new one"
            )
        listed = ", ".join(address for _, addresses in self._sponsors for address in addresses[:2])
        raise JoinError(
            f"no member of the run answered at {listed or 'the relay'}; check the firewall for UDP"
        )
