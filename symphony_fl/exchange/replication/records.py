"""Membership records: joins and revocations that the operator signed, and the rounds from which they count.

    invitation   signed by the operator: a number, the public half of a one-off key, and an expiry
    claim        signed by that one-off key: the invitation and the joiner's did:key
    revocation   signed by the operator: a number

The first member to receive a claim or a revocation adds its next round, and gossips the record. If several do, the
lowest round wins. A log is thus a function of the set of records, and members agree once they have exchanged them.
Only that first member checks the expiry, so no clocks are compared. Records name numbers, which key rotations keep.

Every function that parses or verifies a record raises `Refusal` if it is invalid.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Annotated, NamedTuple

from pydantic import Field, StrictBytes, StrictStr, TypeAdapter, ValidationError

from symphony_fl.exchange.replication.packets import (
    MAX_RECORD_BYTES,
    MAX_RECORDS,
    VERSION,
    Count,
    Record,
    hash_blob,
    open_signed,
    seal_signed,
)
from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.identity.did_key import IdentityError, public_key_from_did
from symphony_fl.identity.key_agreement import agreement_public_key
from symphony_fl.refusals import BadSignature, Malformed, Oversized, TooMany

MAX_MEMBERS = 128  # of a run that admits late joiners
ANY_NUMBER = -1  # of an invitation for many members, whose numbers derive from their keys
NEVER = 1 << 62


class Grant(NamedTuple):
    """The content of an invitation. `key` is a did:key, and `expires` is Unix time."""

    number: Annotated[int, Field(strict=True, ge=ANY_NUMBER, lt=MAX_MEMBERS << 16)]
    key: StrictStr
    expires: Count


class Claim(NamedTuple):
    """A verified request to join."""

    number: int
    did: str
    expires: int


_GRANT = TypeAdapter(Grant)
_RECORDS = TypeAdapter(list[Record])
_CLAIM: TypeAdapter[tuple[bytes, str]] = TypeAdapter(tuple[StrictBytes, StrictStr])
_REVOCATION: TypeAdapter[tuple[int]] = TypeAdapter(tuple[Count])


def seal_grant(operator_key: bytes, run: bytes, grant: Grant) -> bytes:
    """Serialize and sign an invitation's grant with the operator's private key, for the run with digest `run`."""
    return seal_signed("invitation", operator_key, run, grant)


def open_grant(data: bytes, run: bytes) -> tuple[str, Grant]:
    """Verify an invitation's signature and return (signer's did:key, grant). Raises Refusal.

    `data` is the output of `seal_grant`, and `run` the run's digest.
    The caller must check the expiry, and that the signer is the operator.
    """
    return open_signed("invitation", data, run, MAX_RECORD_BYTES, _GRANT)


def seal_claim(invitation_key: bytes, run: bytes, grant: bytes, did: str) -> bytes:
    """Sign a request to admit `did` under the operator's signed `grant`, with the invitation's one-off private key.

    `run` is the run's digest, and `grant` the output of `seal_grant`.
    """
    return seal_signed("claim", invitation_key, run, (grant, did))


def open_claim(data: bytes, run: bytes, operator: str) -> Claim:
    """Verify a join request: the operator must have signed its invitation, and the invitation's key the request.

    `data` is the output of `seal_claim`, `run` the run's digest, and `operator` the operator's did:key.
    Return the joiner's member id, did:key and expiry, which is not checked here. Raises Refusal.
    """
    holder, (signed, did) = open_signed("claim", data, run, MAX_RECORD_BYTES, _CLAIM)
    signer, grant = open_grant(signed, run)
    if signer != operator or holder != grant.key:
        raise BadSignature("the invitation was not issued by this run's operator")
    try:
        agreement_public_key(public_key_from_did(did))
    except IdentityError as error:
        raise Malformed(f"claim: {error}") from None
    return Claim(derive_number(did) if grant.number == ANY_NUMBER else grant.number, did, grant.expires)


def derive_number(did: str) -> int:
    """Hash a did:key to a member id in [2^61, 2^62), so that members can join at once without agreeing on ids."""
    return (1 << 61) + (int.from_bytes(hashlib.sha256(did.encode()).digest()[:8], "big") >> 3)


def seal_revocation(operator_key: bytes, run: bytes, number: int) -> bytes:
    """Sign, with the operator's private key, the order to remove member `number` from the run with digest `run`."""
    return seal_signed("revocation", operator_key, run, (number,))


def open_revocation(data: bytes, run: bytes, operator: str) -> int:
    """Verify that `operator` signed a revocation for this run, and return the revoked member's id. Raises Refusal.

    `data` is the output of `seal_revocation`, `run` the run's digest, and `operator` a did:key.
    """
    signer, (agent_id,) = open_signed("revocation", data, run, MAX_RECORD_BYTES, _REVOCATION)
    if signer != operator:
        raise BadSignature("the revocation was not signed by this run's operator")
    return agent_id


def pack_records(records: Iterable[Record]) -> bytes:
    """Serialize records."""
    return pack([VERSION, *records])


def unpack_records(data: bytes) -> list[Record]:
    """Parse the output of `pack_records` without verifying signatures. Raises Oversized, Malformed or WrongVersion."""
    if len(data) > MAX_RECORDS * (MAX_RECORD_BYTES + 32):
        raise Oversized(f"the membership records have {len(data)} bytes")
    try:
        return _RECORDS.validate_python(unpack(data, "records", VERSION)[1:])
    except ValidationError:
        raise Malformed("the membership records are malformed") from None


@dataclass(frozen=True)
class Schedule:
    """The rounds in which each member's updates count.

    Attributes
    ----------
    founders : numbers below this count from round 1, whenever they join
    tenures : for each number with a record, its first round and the first that no longer counts
    """

    founders: int
    tenures: Mapping[int, tuple[int, int]] = field(default_factory=dict)

    @property
    def removed(self) -> dict[int, int]:
        """The round from which each removed member no longer counts."""
        return {agent_id: end for agent_id, (_, end) in self.tenures.items() if end < NEVER}

    def counts(self, number: int, round: int) -> bool:
        """Return whether agent `number` is a member in `round`: a founder or already joined, and not yet removed."""
        first, end = self.tenures.get(number, (1, NEVER if 0 <= number < self.founders else 0))
        return first <= round < end

    def count_members(self, round: int) -> int:
        """Return the number of members in a round, at least 1."""
        changes = sum(self.counts(agent_id, round) - (agent_id < self.founders) for agent_id in self.tenures)
        return max(1, self.founders + changes)


class MemberLog:
    """The verified records of a run. Not thread-safe.

    If one invitation was used by two keys, at members that were not in contact, neither key counts.

    Attributes
    ----------
    digest : equal for logs with the same records; empty without any
    """

    def __init__(self, run: bytes, operator: str, founders: int, records: Iterable[Record] = ()) -> None:
        self.run = run
        self.operator = operator
        self.digest = b""
        self.schedule = Schedule(founders)
        self._joins: dict[int, dict[str, Record]] = {}
        self._revocations: dict[int, Record] = {}
        for record in records:
            self.add(record)

    def list_records(self) -> list[Record]:
        """Return the records in a canonical order."""
        joins = (record for by_key in self._joins.values() for record in by_key.values())
        return sorted([*joins, *self._revocations.values()])

    def list_joiners(self) -> dict[int, str]:
        """Return the did:key of each join by member id, revoked ones included; the lower key if two claimed one id."""
        return {agent_id: min(by_key) for agent_id, by_key in self._joins.items()}

    def find_join(self, number: int, did: str) -> Record | None:
        """Return the record by which `did` joined as member `number`, or None."""
        return self._joins.get(number, {}).get(did)

    def add(self, record: Record, sender: int | None = None) -> None:
        """Verify and merge a join or revocation, and update `digest` and `schedule`. Of duplicates, the earliest wins.

        A revocation is ignored if the member `sender`, which passed it on, is its subject: a member cannot choose the
        round of its own revocation. Raises Refusal if the record is invalid or the log is full.
        """
        records = self.list_records()
        if record in records:
            return
        if record.kind == "revoke":
            agent_id = open_revocation(record.order, self.run, self.operator)
            if agent_id != sender:
                self._check_capacity(records, is_new=agent_id not in self._revocations)
                self._revocations[agent_id] = min(record, self._revocations.get(agent_id, record))
        else:
            claim = open_claim(record.order, self.run, self.operator)
            by_key = dict(self._joins.get(claim.number, {}))
            # Joins leave half of the log to revocations.
            self._check_capacity(records * 2, is_new=claim.did not in by_key)
            by_key[claim.did] = min(record, by_key.get(claim.did, record))
            self._joins[claim.number] = dict(sorted(by_key.items())[:2])
        records = self.list_records()
        self.digest = hash_blob(pack(records))[:8] if records else b""
        numbers = sorted(self._joins.keys() | self._revocations.keys())
        self.schedule = Schedule(
            self.schedule.founders, {agent_id: self._find_tenure(agent_id) for agent_id in numbers}
        )

    def _check_capacity(self, records: list[Record], *, is_new: bool) -> None:
        """Raise TooMany if a new record is to be added and `records` has reached `MAX_RECORDS`."""
        if is_new and len(records) >= MAX_RECORDS:
            raise TooMany("the run has reached its limit of membership records")

    def _find_tenure(self, number: int) -> tuple[int, int]:
        """Return a member's first round and the first round after its removal, each `NEVER` without a record.

        Founders start in round 1. The range is empty if two keys claimed the member's id.
        """
        rounds = [record.round for record in self._joins.get(number, {}).values()]
        first = 1 if number < self.schedule.founders else min(rounds, default=NEVER)
        end = self._revocations[number].round if number in self._revocations else NEVER
        return first, min(end, first) if len(rounds) > 1 else end
