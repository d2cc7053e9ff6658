"""The loop of a member without a coordinator (the paper, sections 3 and 5.1).

The loop decides whether to merge, train or evaluate next, and a subclass does the work. Members number their rounds
alike, so that a round's updates can be compared. The model forgets a member's data in rounds without it, so:

- A member waits for every live peer's update, for a time that follows from its own speed (`pace.py`).
- The last third of the rounds also waits for absent members, for up to half of the run's duration.
- A returning member continues at the median round, and trains nothing once the others have finished.
- A failed round has an update without training, so that nobody waits for it.

An invalid checkpoint, claim or revocation raises `Refusal`.
"""

from __future__ import annotations

import math
import threading
import time
import traceback
from abc import ABC, abstractmethod
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from logging import getLogger
from pathlib import Path
from statistics import median_high
from typing import Any, Generic, Protocol, TypeVar

from symphony_fl.exchange.replication.checkpoint import Checkpoint
from symphony_fl.exchange.replication.downloads import Downloads
from symphony_fl.exchange.replication.membership import Membership
from symphony_fl.exchange.replication.packets import (
    CHECKPOINT,
    MAX_ROUND,
    Blob,
    BlobId,
    CheckpointInfo,
    Record,
    Status,
    hash_blob,
    hash_inventory,
)
from symphony_fl.exchange.replication.records import MAX_MEMBERS, Schedule, open_claim, open_revocation
from symphony_fl.exchange.replication.replicator import Replicator, Terms
from symphony_fl.mesh.assignment import Assignment
from symphony_fl.mesh.attendance import Attendance, Stamps
from symphony_fl.mesh.pace import Pace, read_seconds
from symphony_fl.mesh.progress import SUMMARY, EndReason, MemberRounds, RunPhase, RunSummary
from symphony_fl.refusals import Expired, Refusal, Replayed, Revoked, TooMany, WrongPeer, WrongState
from symphony_fl.storage.folders import write_atomically

SETTLE_TIMEOUTS = 4
MAX_FAILURES = 3  # in a row, which end a member
ABSENCE_SHARE = 0.5  # of a run's duration, for which its last rounds wait for absent members

R = TypeVar("R")
logger = getLogger("flwr")


class Pacing(Protocol):
    """The timing of a loop; see the options of the `autonomous` strategy."""

    @property
    def max_wait(self) -> float:
        """The seconds to wait before a round for the live peers' last updates, unless rounds are long."""
        ...

    @property
    def peer_timeout(self) -> float:
        """The seconds of silence after which a peer counts as absent."""
        ...

    @property
    def window(self) -> int:
        """The number of rounds by which an update may be late."""
        ...


class RoundLoop(ABC, Generic[R]):
    """Advance a member one step at a time. `R` is the report of a round or an evaluation.

    Parameters
    ----------
    key : the member's private key
    folder : holds the assignment and partial downloads
    clock, wall_clock : monotonic and Unix time, in seconds

    Attributes
    ----------
    replicator : the caller delivers its packets
    lock : guards `replicator`, `assignment` and the counters against the thread that delivers packets
    counts : metrics accumulated for the next report
    rejected : invitations and revocations that were rejected since the start, by reason
    final : the evaluation of the current state, once training has ended and the live members agree
    quorum : the number of members that the first round waits for
    min_members : the number of live members that every round waits for
    wait_limit : the seconds that no wait for a slow or absent member exceeds
    short_since : the time since which fewer than `min_members` are present, or None
    failure : the exception of the last round, if it failed
    summary : each member's rounds so far, and warnings
    """

    def __init__(
        self,
        number: int,
        key: bytes,
        folder: Path,
        terms: Terms,
        options: Pacing,
        assignment: Assignment,
        clock: Callable[[], float] = time.monotonic,
        wall_clock: Callable[[], float] = time.time,
    ) -> None:
        self.number, self.folder, self.options, self.assignment = number, folder, options, assignment
        self.clock, self._wall_clock = clock, wall_clock
        self.lock = threading.RLock()
        self.counts: defaultdict[str, float] = defaultdict(float)
        self.rejected: Counter[str] = Counter()
        self.phase: RunPhase = "waiting"
        self.final: dict[str, Any] | None = None
        self.inventory = b""
        self.quorum, self.min_members, self.wait_limit = terms.founders, 1, options.max_wait
        self.short_since: float | None = None
        self.failure: Exception | None = None
        self.summary = RunSummary()
        self._pace, self._attendance = Pace(), Attendance.load(folder)
        if self._attendance.folded < self.checkpoint.info.round:
            self._attendance.restart(self.checkpoint.info.round)
        self._stamps: Stamps = {}
        self._stamps_by_blob: dict[BlobId, Stamps] = {}
        self._warnings: dict[str, list[str]] = {}  # about this member, by topic
        self._failures = 0  # in a row
        self._overdue: dict[int, int] = {}  # each stuck peer's newest round when the wait for it expired
        self._allowance: float | None = None  # the seconds left to wait for absent members
        self._is_awaiting = self._attendance.closed < self.last_round  # after its end, for last updates
        self._has_discarded = False  # whether the last training was discarded
        assignment.starts = max(assignment.starts + 1, int(wall_clock()) // 60)
        assignment.save(folder)
        members = Membership(number, self._list_neighbours, options.peer_timeout, clock())
        self.replicator = Replicator(
            key,
            replace(terms, window=options.window),
            self._list_keys(),
            members,
            Downloads(folder / "downloads"),
            assignment.starts << 32,
        )
        self.replicator.stop = bytes.fromhex(assignment.stop)
        self.replicator.add_records(assignment.records)
        self._applied: bytes | None = None  # digest of the records that the state reflects
        self._first_round = 1
        self._idle_since = self._settling_since = clock()
        self._newest: dict[int, int] = {}  # round of each author's newest stored update
        self._apply_records()
        self.replicator.status = self.replicator.status._replace(round=self.round)
        if self.is_newcomer:  # its sponsor knows who is alive, so it presumes nothing
            members.started = -math.inf

    @property
    @abstractmethod
    def round(self) -> int:
        """The last round that this member has committed."""

    @property
    @abstractmethod
    def last_round(self) -> int:
        """The run's last round."""

    @property
    @abstractmethod
    def checkpoint(self) -> Checkpoint:
        """The combined updates of the rounds that are no longer stored."""

    @abstractmethod
    def merge(self, messages: Mapping[str, bytes]) -> None:
        """Merge messages in memory. Updates that a crash loses before the next commit are fetched again."""

    @abstractmethod
    def read_start(self) -> Blob | memoryview:
        """Return the bytes of the initial weights, for a joiner. Thread-safe."""

    def read_rotations(self) -> bytes:
        """Return the key rotations that lead to the members' current keys, for a joiner. Thread-safe."""
        return b""

    @abstractmethod
    def _list_keys(self) -> dict[int, str]:
        """Return the known did:keys by number, those of removed members included."""

    @abstractmethod
    def _list_neighbours(self, number: int) -> Sequence[int]:
        """Return a member's neighbours in the graph."""

    @abstractmethod
    def _list_updates(self) -> Mapping[BlobId, Blob]:
        """Return the stored updates."""

    @abstractmethod
    def _read_stamps(self, blob: BlobId, data: bytes) -> Stamps:
        """Return the stamp of each member that contributed to a stored update."""

    @abstractmethod
    def _change_members(self, schedule: Schedule, joiners: Mapping[int, str]) -> None:
        """Accept the `joiners`' did:keys, and recompute the state from the updates that `schedule` allows.

        The membership records are already on disk, and a restart applies them again.
        """

    @abstractmethod
    def _fold(self, rounds: int) -> None:
        """Move the updates of the oldest `rounds` rounds into the checkpoint."""

    @abstractmethod
    def _load_checkpoint(self, checkpoint: Checkpoint) -> None:
        """Replace the checkpoint with the network's."""

    @abstractmethod
    def _parse_checkpoint(self, data: bytes) -> Checkpoint:
        """Parse a peer's serialized checkpoint. Raises Refusal if it is invalid."""

    @abstractmethod
    def _commit(self) -> None:
        """Persist the state."""

    @abstractmethod
    def _advance(self, round: int) -> R | None:
        """Evaluate the previous round if due, else train `round` with `_try_training`, commit and call `publish`.

        Return the report, or None if the work was discarded.
        """

    @abstractmethod
    def _evaluate_final(self, round: int) -> tuple[R, dict[str, Any]]:
        """Persist and evaluate the final state. Return the report and the value of `final`."""

    @property
    def ended_by(self) -> EndReason:
        """The reason why this member trains no further round, or empty."""
        if self.number in self.replicator.log.schedule.removed:
            return "revoked"
        if self._failures >= min(MAX_FAILURES, self.last_round):
            return "failed"
        if self._own_round >= self.last_round:
            return "rounds"
        if self.replicator.stop:
            return "stop"
        return "time" if self.seconds_left == 0 else ""

    @property
    def seconds_left(self) -> float | None:
        """The time in which rounds may still start; None without a limit."""
        deadline = self.assignment.deadline
        return None if deadline is None else max(0.0, deadline - self._wall_clock())

    @property
    def _own_round(self) -> int:
        """The last round that this member must not train again.

        It is the latest of its committed round, its newest stored update (peers may hold more than a restored backup),
        the round before its join, and the one with which the run ended.
        """
        skipped = min(max(self._first_round - 1, self._attendance.closed), self.last_round)
        return max(self.round, self._newest.get(self.number, 0), skipped)

    @property
    def is_newcomer(self) -> bool:
        """Whether this member joined late and has not trained yet."""
        return self.replicator.is_newcomer(self.number, self.round)

    def step(self, *, paused: bool = False) -> R | None:
        """Merge the received updates, then train or evaluate if one is due and return its report.

        Return None if the member is paused, waits for peers or has finished; `phase` shows the reason.
        """
        with self.lock:
            now = self.clock()
            self.replicator.members.tick(now)
            received, missing = dict(self.replicator.received), self.replicator.list_missing(now)
            alive, elected = self.replicator.list_alive(now), self.replicator.elect(now)
        self._note_split_cohort(alive)
        self._apply_records()  # after the snapshot, so that they cover every received update
        self._reconcile(received, alive, elected)
        del received  # training needs the memory
        if paused:  # its owner may be repairing it
            self._failures, self._idle_since = 0, now
        self._idle_since = max(self._idle_since, self.replicator.members.woke)
        if self._has_missed_end(alive):
            self._close(self.last_round)
        expecting = self._lacks_members(alive, now) or self._expects_updates(alive, bool(missing), now)
        self._is_awaiting = (
            expecting and not paused and self._attendance.closed < self._own_round == self.last_round
        )
        self.announce(paused=paused)
        if paused:
            return None
        if self.ended_by == "failed":
            self.phase = "failed"
            return None
        if self.is_newcomer and self.ended_by != "revoked" and not self._has_caught_up(elected):
            self.phase, self._idle_since = "waiting", now
            return None
        if self.ended_by:
            return self._settle(alive)
        checkpoint, round = self.checkpoint.info, self._choose_round(alive)
        if not (self._newest or checkpoint.round) and self._count_joined() < self.quorum:
            round, self._idle_since = None, now
        if (
            round is None
            or elected > checkpoint  # its download is under way
            or round > min(checkpoint.round + self.replicator.terms.span, self.last_round)
            or expecting
            or self._is_reconnecting(alive, now)
            or self._holds_for_absent(round, alive, now)
        ):
            self.phase = "waiting"
            return None
        self.phase = "training"
        report = self._advance(round)
        if report is not None:
            self._pace.record_work(self.clock() - now)
        return report

    def count(self, metrics: Mapping[str, float]) -> None:
        """Add each value to the counter of that name, for the next report. Thread-safe."""
        with self.lock:
            for name, value in metrics.items():
                self.counts[name] += value

    def count_rejection(self, kind: str, error: Refusal) -> None:
        """Count a rejected "invitation" or "revocation" (`kind`), in `rejected` and in the metrics. Thread-safe."""
        with self.lock:
            self.rejected[f"{kind} {error.name}"] += 1
            self.count({f"refused/{error.name}": 1})

    def publish(self, merged: Mapping[BlobId, bytes] | None = None) -> None:
        """Offer the stored updates and the checkpoint to the peers. The member's own updates must be committed by now.

        `merged` names downloads that have been processed. If the offered set or the membership has changed, the final
        evaluation is discarded, so that it runs again.
        """
        blobs, checkpoint = dict(self._list_updates()), self.checkpoint
        self._newest = {blob.author: blob.round for blob in sorted(blobs)}
        known = self._stamps_by_blob
        self._stamps_by_blob = {
            blob: known.get(blob) or self._read_stamps(blob, blobs[blob][:]) for blob in sorted(blobs)
        }
        self._stamps = {key: stamp for one in self._stamps_by_blob.values() for key, stamp in one.items()}
        if checkpoint.data:
            blobs[checkpoint.info.blob] = checkpoint.data
        inventory = hash_inventory(blobs)
        if self._applied:
            inventory = hash_blob(inventory + self._applied)[: len(inventory)]
        with self.lock:
            if inventory != self.inventory:
                self.inventory, self.final = inventory, None
                if self.phase == "finished":
                    self.phase = "settling"
            self.replicator.set_keys(self._list_keys())
            self.replicator.publish(blobs, checkpoint.info, set(merged or ()))
        self._summarize(has_ended=self.final is not None)

    def announce(self, *, paused: bool) -> None:
        """Set the round and phase of this member's heartbeats, and persist new membership records and a stop order.

        A heartbeat with an inventory shows that the member has ended and awaits nobody.
        Also enters or leaves the "paused" phase. Thread-safe.
        """
        with self.lock:
            done = bool(self.ended_by)
            self.replicator.status = self.replicator.status._replace(
                round=max(self.round, self._attendance.closed),
                phase="paused" if paused or self.ended_by == "failed" else "done" if done else "training",
                inventory=self.inventory if done and not self._is_awaiting else b"",
            )
            if paused and self.final is None:
                self.phase = "paused"
            elif self.phase == "paused":
                self.phase = "training"
            self.save_orders()

    def save_orders(self) -> None:
        """Write the membership records and the operator's stop order to the assignment if they changed. Thread-safe."""
        with self.lock:
            orders = {"stop": self.replicator.stop.hex(), "records": self.replicator.log.list_records()}
            if any(getattr(self.assignment, name) != value for name, value in orders.items()):
                self.assignment.model_copy(update=orders).save(self.folder)
                for name, value in orders.items():
                    setattr(self.assignment, name, value)

    def check_claim(self, data: bytes, did: str) -> None:
        """Verify that the holder of `did` may join with the signed claim `data`, or already has. Thread-safe.

        Raises the errors of `open_claim`, Replayed if the claim is used or for another key, Revoked, Expired, TooMany
        if the run is full, or WrongPeer if the device's owner has not pinned a required key.
        """
        with self.lock:
            replicator = self.replicator
            claim = open_claim(data, replicator.terms.run, self.assignment.operator)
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
            if self._wall_clock() > claim.expires:
                raise Expired(f"the invitation for number {claim.number} has expired")
            if len(keys) >= MAX_MEMBERS or not self._has_place(claim.number):
                raise TooMany(f"the run has no place for number {claim.number}")
            if replicator.is_pinned and claim.number not in replicator.keys:
                raise WrongPeer(f"this device's owner has not pinned a key for number {claim.number}")

    def admit(self, claim: bytes, did: str, earliest: int = 0) -> None:
        """Check a joiner's claim, and persist its join from the next round on, or from `earliest` if that is later.

        A repeated join changes nothing. Raises as `check_claim` does. Thread-safe.
        """
        with self.lock:
            self.check_claim(claim, did)
            if did not in self.replicator.log.list_joiners().values():
                self._add_record(
                    Record("join", max(self._find_next_round(), min(earliest, MAX_ROUND)), claim)
                )

    def revoke(self, order: bytes) -> tuple[int, int]:
        """Persist the operator's signed revocation, and return (member id, first round without it). Thread-safe.

        `order` is the output of `seal_revocation`. It applies from the next round. Counts and raises the errors of
        `open_revocation`, Replayed for a repeat, WrongPeer if it names this member, or TooMany if the log is full.
        """
        with self.lock:
            log = self.replicator.log
            try:
                member = open_revocation(order, log.run, log.operator)
                if member == self.number:
                    raise WrongPeer(
                        "a device cannot record its own revocation; give the order to another one"
                    )
                if member in log.schedule.removed:
                    raise Replayed(
                        f"number {member} is already revoked, from round {log.schedule.removed[member]}"
                    )
                self._add_record(Record("revoke", self._find_next_round(), order))
            except Refusal as error:
                self.count_rejection("revocation", error)
                raise
            return member, log.schedule.removed[member]

    def _has_place(self, number: int) -> bool:
        """Return whether the run's capacity allows a member with this id. By default, any id is allowed."""
        return True

    def _add_record(self, record: Record) -> None:
        """Verify a join or revocation, apply it to the roster, and persist it."""
        self.replicator.add_records([record], now=self.clock())
        self.save_orders()

    def _find_next_round(self) -> int:
        """Return one more than the latest of this member's round, the live members' median and the checkpoint's."""
        frontier = self._find_frontier(self.replicator.list_alive(self.clock()))
        return max(self._own_round, frontier, self.replicator.status.checkpoint.round) + 1

    def _apply_records(self) -> None:
        """If the membership records have changed, persist them, recompute the state under them, and publish it."""
        with self.lock:
            log = self.replicator.log
            if log.digest == self._applied:
                return
            self.save_orders()
            digest, schedule, joiners = log.digest, log.schedule, log.list_joiners()
        self._change_members(schedule, joiners)
        self._applied, self._first_round = digest, schedule.tenures.get(self.number, (1, 0))[0]
        self.publish()

    def _count_joined(self) -> int:
        """Return the number of agents that are or have been members, including this one."""
        with self.lock:
            return len(self.replicator.roster.keys() | self.replicator.log.schedule.removed.keys())

    def _has_caught_up(self, elected: CheckpointInfo) -> bool:
        """Return whether a late joiner has reached the `elected` checkpoint, and data of the round before its first."""
        newest = max([self.checkpoint.info.round, *self._newest.values()])
        return newest >= self._own_round and elected <= self.checkpoint.info

    def _reconcile(
        self, received: Mapping[BlobId, bytes], alive: Mapping[int, Status], elected: CheckpointInfo
    ) -> None:
        """Merge the downloaded updates, and bring the checkpoint in line with the `elected` one.

        That is adopted once downloaded. Otherwise the oldest `window` rounds move into the checkpoint when the median
        round is two windows ahead, or peers have already done so. A changed checkpoint is committed and published.
        """
        before, window = self.checkpoint.info, self.options.window
        if elected != before and (elected.blob in received or not elected.round):
            self._adopt(elected, received.get(elected.blob, b""))
        if received:
            updates = sorted(blob for blob in received if blob.author != CHECKPOINT)
            self.merge({str(index): received[blob] for index, blob in enumerate(updates)})
            self.publish(received)
        if self.checkpoint.info == before:
            is_left = self._is_left_behind(alive)
            if self.is_newcomer and not is_left:  # it may lack updates that the others have folded
                return
            is_due = elected == before and (
                is_left or self._find_frontier(alive) >= before.round + 2 * window
            )
            if not (is_due or self.replicator.can_derive(elected)):
                return
            if (last := before.round + window) > self._attendance.folded:  # or a crash followed the count
                self._attendance.members, self._attendance.folded = self._count_rounds(last, last), last
            self._fold(window)
        self._attendance.save(self.folder)
        self._commit()
        self.publish()

    def _is_left_behind(self, alive: Mapping[int, Status]) -> bool:
        """Return whether other cohorts have a later checkpoint, and nobody of this member's cohort offers one."""
        cohort, own = self.replicator.status.cohort, self.checkpoint.info.round
        if not all(status.counter for status in alive.values()):
            return False
        alike = [status.checkpoint.round for status in alive.values() if status.cohort == cohort]
        others = [status.checkpoint.round for status in alive.values() if status.cohort != cohort]
        return max(alike, default=0) <= own < median_high([own, *others])

    def _adopt(self, elected: CheckpointInfo, data: bytes) -> None:
        """Replace the checkpoint with the downloaded `data`, or with the initial one if that is empty.

        If it is invalid or differs from `elected`, count a rejection instead.
        """
        try:
            checkpoint = self._parse_checkpoint(data) if data else Checkpoint()
            if checkpoint.info != elected:
                raise WrongState("the checkpoint differs from its announcement")
            self._load_checkpoint(checkpoint)
        except Refusal as error:
            self.count({f"refused/{error.name}": 1})
            return
        self._attendance.restart(elected.round)
        self.count({"checkpoints_adopted": 1})
        logger.warning("adopted the network's checkpoint of round %d", elected.round)

    def _find_frontier(self, alive: Mapping[int, Status]) -> int:
        """Return the upper median round of the newest stored updates of this member and its live, unpaused peers.

        If the median of all members is later, return that. A minority cannot raise either. Late joiners without an
        update are left out.
        """
        active = [member for member, status in alive.items() if status.phase != "paused"]
        medians = []
        for members in (active, self.replicator.roster):
            rounds = {member: self._newest.get(member, 0) for member in [self.number, *members]}
            voting = [
                round for member, round in rounds.items() if not self.replicator.is_newcomer(member, round)
            ]
            medians.append(median_high(voting or [0]))
        return max(medians)

    def _has_missed_end(self, alive: Mapping[int, Status]) -> bool:
        """Return whether the others have trained the last round, and none of them awaits this member's update."""
        return self._own_round < self.last_round <= self._find_frontier(alive) and not any(
            self._newest.get(member, 0) >= self.last_round
            and status.phase != "paused"
            and not status.inventory
            for member, status in alive.items()
        )

    def _close(self, round: int) -> None:
        """Persist that the run has ended with `round`. Only an extension lets this member train or wait again."""
        self._attendance.closed = round
        self._attendance.save(self.folder)

    def _lacks_members(self, alive: Mapping[int, Status], now: float) -> bool:
        """Return whether too few members are connected or through with the last round, and set `short_since`."""
        present = {self.number, *(member for member, status in alive.items() if status.counter)}
        present |= {member for member, round in self._newest.items() if round >= self.last_round}
        if len(present) >= self.min_members or self._attendance.closed >= self.last_round:
            self.short_since = None
            return False
        self._idle_since = now
        if self.short_since is None and self._count_joined() >= self.quorum:
            self.short_since = now
        return True

    def _is_reconnecting(self, alive: Mapping[int, Status], now: float) -> bool:
        """Return whether the peers' state is still unknown after a start, or may be outdated after a suspension."""
        is_unknown = bool(alive) and not any(status.counter for status in alive.values())
        return is_unknown or now - self.replicator.members.woke < self.options.peer_timeout / 2

    @property
    def _patience(self) -> float:
        """The seconds to wait for a live peer: `max_wait`, or longer if this member's own work is long."""
        if not self._pace.longest_wait:  # it has just started
            self._pace.record_work(self._list_speeds().get(self.number, 0.0))
        return max(self.options.max_wait, min(self._pace.longest_wait, self.wait_limit))

    def _expects_updates(self, alive: Mapping[int, Status], is_downloading: bool, now: float) -> bool:
        """Return whether to wait for updates that live peers owe or hold.

        A peer that outlasts the wait is awaited again after its next update.
        """
        active = {member: status for member, status in alive.items() if status.phase != "paused"}
        owing = {
            member: self._newest.get(member, 0)
            for member, status in active.items()
            if self._is_finishing(member) and not self._has_passed(status)
        }
        if now - self._idle_since >= self._patience:
            self._overdue |= owing
            return False
        announced = median_high([self._own_round, *(status.round for status in active.values())])
        is_behind = announced > max(self._own_round, self._find_frontier(alive)) + 1
        return is_downloading or is_behind or bool(owing.items() - self._overdue.items())

    def _holds_for_absent(self, round: int, alive: Mapping[int, Status], now: float) -> bool:
        """Return whether `round` waits for a paused or silent member, and charge the wait to the run's allowance."""
        remaining, period = self.last_round - round + 1, self._pace.period
        present = {member for member, status in alive.items() if status.phase != "paused" or status.inventory}
        absent = self.replicator.roster.keys() - present - {self.number}
        if (
            3 * remaining > self.last_round + 1
            or all(self._newest.get(member, 0) >= round for member in absent)
            or (self.seconds_left or math.inf) < (remaining + 1) * period
        ):
            return False
        if self._allowance is None:  # set once, because waiting lengthens the period
            self._allowance = min(ABSENCE_SHARE * self.last_round * period, self.wait_limit)
            logger.info(
                "round %d waits up to %.0f s for the absent members %s",
                round,
                self._allowance,
                sorted(absent),
            )
        if self._allowance <= 0:
            return False
        self._allowance, self._idle_since = self._allowance - (now - self._idle_since), now
        return True

    def _has_passed(self, peer: Status) -> bool:
        """Return whether a peer is beyond this member's last round, and an update of it is no longer in transit."""
        lead = peer.round - self._own_round
        return lead > 1 or (lead >= 0 and self.clock() - self._idle_since > self.options.peer_timeout)

    def _is_finishing(self, agent: int) -> bool:
        """Return whether `agent` owes an update for this member's most recent round, however far behind it is."""
        round = self._own_round
        return self._newest.get(agent, 0) < round and self.replicator.log.schedule.counts(agent, round)

    def _choose_round(self, alive: Mapping[int, Status]) -> int | None:
        """Return the round to train next: after this member's last and the checkpoint, and at least the median.

        Subclasses may return None to wait.
        """
        return max(self._own_round + 1, self.checkpoint.info.round + 1, self._find_frontier(alive))

    def _list_speeds(self, since: int = 0) -> dict[int, float]:
        """Return the seconds per full round of the members that have trained in round `since` or later."""
        stated = (
            (member, read_seconds(stamp)) for (round, member), stamp in self._stamps.items() if round >= since
        )
        return {member: seconds for member, seconds in stated if seconds}

    def _try_training(self, round: int, train: Callable[[], None]) -> bool | None:
        """Call `train`, and return whether it succeeded, or None if the round must get no update at all.

        That is so after the failure that ends this member. It is also so, though never twice in a row, if the process
        was suspended meanwhile, because the others may have moved on.
        """
        began = self.clock()
        try:
            train()
        except Exception as error:
            logger.warning("round %d failed: %s: %s", round, type(error).__name__, error, exc_info=True)
            traceback.clear_frames(error.__traceback__)  # their tensors would outlive the round
            self.failure, self._failures = error, self._failures + 1
            cause = self._describe_failure(error)
            if self.ended_by != "failed":
                self._warnings["train"] = [f"member {self.number} failed in round {round}: {cause}"]
                return False
            self._warnings["train"] = [
                f"member {self.number} stopped in round {round} after repeated failures: {cause}"
            ]
            self._report_end()
            return None
        self.failure, self._failures = None, 0
        with self.lock:
            self.replicator.members.tick(self.clock())
        self._has_discarded = self.replicator.members.woke > began and not self._has_discarded
        return None if self._has_discarded else True

    def _note_failed_evaluation(self, round: int, error: Exception) -> None:
        """Log the exception of an evaluation, and add a warning."""
        logger.warning("the evaluation of round %d failed", round, exc_info=error)
        cause = self._describe_failure(error)
        self._warnings["evaluate"] = [f"member {self.number} could not evaluate round {round}: {cause}"]

    def _note_split_cohort(self, alive: Mapping[int, Status]) -> None:
        """Add a warning for each peer that took this member's model, but whose updates cannot be merged."""
        own = self.replicator.status.cohort
        for member, status in alive.items():
            if status.cohort != own and status.cohort[:1] == own[:1]:
                self._warnings[f"cohort {member}"] = [
                    f"members {self.number} and {member} have different weights or initial adapters for one model, "
                    "so they merge no updates"
                ]

    def _note_change(self, is_unchanged: bool) -> None:
        """Add a warning if the final model is the initial one."""
        self._warnings["change"] = [
            "the run trained nothing: the weights are the initial ones"
        ] * is_unchanged

    def _describe_failure(self, error: Exception) -> str:
        """Return the cause of a failure, without private text."""
        return type(error).__name__

    def _count_rounds(self, last: int, due: int) -> dict[int, MemberRounds]:
        """Return all members' rounds up to `last`, where the updates up to round `due` should have arrived."""
        schedule = self.replicator.log.schedule
        members = {*range(schedule.founders), *schedule.tenures}
        last = min(last, self.checkpoint.info.round + self.replicator.terms.span)
        return self._attendance.count(members, self._stamps, schedule, last, due)

    def _summarize(self, *, has_ended: bool) -> None:
        """Update `summary`. A stop or a time limit may leave members one round apart."""
        due = self._own_round - (not has_ended or self.ended_by != "rounds")
        members = self._count_rounds(max([self._own_round, *self._newest.values()]), due)
        warnings = self._attendance.list_warnings(members)
        own = [warning for topic in self._warnings.values() for warning in topic]
        self.summary = RunSummary(members=members, warnings=warnings + own)

    def _report_end(self) -> None:
        """Complete, store and log `summary`."""
        self._summarize(has_ended=True)
        write_atomically(self.folder / SUMMARY, self.summary.model_dump_json().encode())
        logger.info("%s", self.summary.describe())
        for warning in self.summary.warnings:
            logger.warning("%s", warning)

    def _settle(self, alive: Mapping[int, Status]) -> R | None:
        """Run the final evaluation once the live members hold the same updates, and return its report, else None.

        It runs again only if more updates arrive. Peers that keep training or disagree delay it for a limited time.
        """
        if self.final is not None:
            return None
        self.phase = "settling"
        is_agreed, is_busy = self._is_agreed(alive), any(one.phase == "training" for one in alive.values())
        if self._is_awaiting or (is_busy and self.clock() - self._idle_since < self._patience):
            self._settling_since = self.clock()
            return None
        if (
            not is_agreed
            and self.clock() - max(self._idle_since, self._settling_since) < self._settle_seconds
        ):
            return None
        self._warnings["agreement"] = (
            [] if is_agreed else ["a live member ended with other updates, so its model differs"]
        )
        report, final = self._evaluate_final(self._own_round)
        self._close(self._own_round)
        self._report_end()
        with self.lock:
            self.final, self.phase = final, "finished"
        self._idle_since = self.clock()
        return report

    @property
    def _settle_seconds(self) -> float:
        """The idle time after which the final evaluation no longer waits for peers to agree."""
        return SETTLE_TIMEOUTS * self.options.peer_timeout

    def _is_agreed(self, alive: Mapping[int, Status]) -> bool:
        """Return whether all live, unpaused peers have ended, in its cohort with this member's updates and records."""
        cohort = self.replicator.status.cohort
        return all(
            status.inventory == self.inventory if status.cohort == cohort else status.inventory
            for status in alive.values()
            if status.phase != "paused"
        )

    def _total_counts(self) -> dict[str, float]:
        """Move the replicator's rejections into `counts`, and return a copy of `counts` without clearing it."""
        with self.lock:
            self.count({f"refused/{name}": count for name, count in self.replicator.rejections.items()})
            self.replicator.rejections.clear()
            return dict(self.counts)
