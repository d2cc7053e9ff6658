"""A member's position among its peers, from the heartbeats of those that are `alive`."""

from __future__ import annotations

from collections.abc import Mapping
from statistics import median_high

from symphony_fl.exchange.replication.packets import (
    Status,
)
from symphony_fl.exchange.replication.replicator import Replicator


def select_active(alive: Mapping[int, Status]) -> dict[int, Status]:
    """Return the peers that are not paused."""
    return {member: status for member, status in alive.items() if status.phase != "paused"}


def find_frontier(
    replicator: Replicator, own_id: int, alive: Mapping[int, Status], newest: Mapping[int, int]
) -> int:
    """Return the upper median round of the newest stored updates of this member and its live, unpaused peers.

    If the median of all members is later, return that. A minority cannot raise either. Late joiners without an
    update are left out.
    """
    medians = []
    for members in (select_active(alive), replicator.roster):
        rounds = {member: newest.get(member, 0) for member in [own_id, *members]}
        voting = [round for member, round in rounds.items() if not replicator.is_newcomer(member, round)]
        medians.append(median_high(voting or [0]))
    return max(medians)


def is_left_behind(alive: Mapping[int, Status], cohort: bytes, checkpoint_round: int) -> bool:
    """Return whether other cohorts have a later checkpoint, and nobody of this member's cohort offers one."""
    if not all(status.counter for status in alive.values()):
        return False
    alike = [status.checkpoint.round for status in alive.values() if status.cohort == cohort]
    others = [status.checkpoint.round for status in alive.values() if status.cohort != cohort]
    return max(alike, default=0) <= checkpoint_round < median_high([checkpoint_round, *others])


def all_agree(alive: Mapping[int, Status], cohort: bytes, inventory: bytes) -> bool:
    """Return whether all live, unpaused peers have ended, in its cohort with this member's updates and records."""
    return all(
        status.inventory == inventory if status.cohort == cohort else status.inventory
        for status in select_active(alive).values()
    )
