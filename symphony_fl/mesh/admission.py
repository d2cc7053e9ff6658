"""The checks of a join or a revocation, before a member records it. The caller holds the loop's lock."""

from __future__ import annotations

from collections.abc import Callable

from symphony_fl.exchange.replication.records import MAX_MEMBERS, open_claim, open_revocation
from symphony_fl.exchange.replication.replicator import Replicator
from symphony_fl.refusals import Expired, Replayed, Revoked, TooMany, WrongPeer


def check_claim(
    replicator: Replicator,
    operator: str,
    data: bytes,
    did: str,
    unix_time: float,
    has_place: Callable[[int], bool],
) -> None:
    """Verify that the holder of `did` may join with the claim `data` that `operator` has allowed, or already has.

    Raises the errors of `open_claim`, Replayed if the claim is used or for another key, Revoked, Expired, TooMany
    if the run is full, or WrongPeer if the device's owner has not pinned a required key.
    """
    claim = open_claim(data, replicator.terms.run, operator)
    if claim.did != did:
        raise Replayed("the claim was made for another key")
    if claim.number in replicator.log.schedule.removed:
        raise Revoked(f"number {claim.number} was revoked")
    keys = replicator.log.list_joiners() | dict(replicator.keys)
    if replicator.log.find_join(claim.number, did) is not None:
        return
    if keys.get(claim.number) == did:  # pinned, or named by the server
        del keys[claim.number]
    if claim.number in keys or did in keys.values():
        raise Replayed(f"number {claim.number} or the key {did} is already a member")
    if unix_time > claim.expires:
        raise Expired(f"the invitation for number {claim.number} has expired")
    if len(keys) >= MAX_MEMBERS or not has_place(claim.number):
        raise TooMany(f"the run has no place for number {claim.number}")
    if replicator.is_pinned and claim.number not in replicator.keys:
        raise WrongPeer(f"this device's owner has not pinned a key for number {claim.number}")


def check_revocation(replicator: Replicator, own_id: int, order: bytes) -> int:
    """Verify the operator's signed revocation, and return the member that it names.

    Raises the errors of `open_revocation`, Replayed for a repeat, or WrongPeer if it names `own_id`.
    """
    log = replicator.log
    member = open_revocation(order, log.run, log.operator)
    if member == own_id:
        raise WrongPeer("a device cannot record its own revocation; give the order to another one")
    if member in log.schedule.removed:
        raise Replayed(f"number {member} is already revoked, from round {log.schedule.removed[member]}")
    return member
