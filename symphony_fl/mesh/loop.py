"""The loop of a member without a coordinator (the paper, sections 3 and 5.1).

The loop decides whether to merge, train or evaluate next, and a subclass does the work (`work.py`).
Members number their rounds alike, so that a round's updates can be compared.
The model forgets a member's data in rounds without it, so:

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
from collections import Counter, defaultdict
from collections.abc import Callable, Mapping
from dataclasses import replace
from logging import getLogger
from pathlib import Path
from statistics import median_high
from typing import Any

from symphony_fl.exchange.replication.checkpoint import Checkpoint
from symphony_fl.exchange.replication.downloads import Downloads
from symphony_fl.exchange.replication.membership import Membership
from symphony_fl.exchange.replication.packets import (
    CHECKPOINT,
    MAX_ROUND,
    BlobId,
    CheckpointInfo,
    Phase,
    Record,
    Status,
    hash_blob,
    hash_inventory,
)
from symphony_fl.exchange.replication.replicator import Replicator, Terms
from symphony_fl.mesh.admission import check_claim, check_revocation
from symphony_fl.mesh.agreement import all_agree, find_frontier, is_left_behind, select_active
from symphony_fl.mesh.assignment import Assignment
from symphony_fl.mesh.attendance import Attendance
from symphony_fl.mesh.logbook import Logbook, report_summary
from symphony_fl.mesh.pace import Pace
from symphony_fl.mesh.progress import EndReason, MemberRounds, RunPhase, RunSummary
from symphony_fl.mesh.waits import Pacing, Waits
from symphony_fl.mesh.work import MemberWork
from symphony_fl.refusals import Refusal, WrongState

SETTLE_TIMEOUTS = 4
MAX_FAILURES = 3  # in a row, which end a member

logger = getLogger("flwr")


class RoundLoop[R](MemberWork[R]):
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
        self.number = number
        self.folder = folder
        self.options = options
        self.assignment = assignment
        self.clock = clock
        self._wall_clock = wall_clock
        self.lock = threading.RLock()
        self.counts: defaultdict[str, float] = defaultdict(float)
        self.rejected: Counter[str] = Counter()
        self.phase: RunPhase = "waiting"
        self.final: dict[str, Any] | None = None
        self.inventory = b""
        self.quorum = terms.founders
        self.min_members = 1
        self.wait_limit = options.max_wait
        self.short_since: float | None = None
        self.failure: Exception | None = None
        self.summary = RunSummary()
        self._pace = Pace()
        self._attendance = Attendance.load(folder)
        if self._attendance.folded < self.checkpoint.info.round:
            self._attendance.restart(self.checkpoint.info.round)
        self._logbook = Logbook(number, self._attendance)
        self._failures = 0  # in a row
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
        self._waits = Waits(options, self._pace, clock)
        self._newest: dict[int, int] = {}  # round of each author's newest stored update
        self._apply_records()
        self.replicator.status = self.replicator.status._replace(round=self.round)
        if self.is_newcomer:  # its sponsor knows who is alive, so it presumes nothing
            members.started = -math.inf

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
            received = dict(self.replicator.received)
            missing = self.replicator.list_missing(now)
            alive = self.replicator.list_alive(now)
            elected = self.replicator.elect(now)
        self._logbook.note_split_cohort(alive, self.replicator.status.cohort)
        self._apply_records()  # after the snapshot, so that they cover every received update
        self._reconcile(received, alive, elected)
        del received  # training needs the memory
        if paused:  # its owner may be repairing it
            self._failures = 0
            self._waits.idle_since = now
        self._waits.idle_since = max(self._waits.idle_since, self.replicator.members.woke)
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
            self.phase = "waiting"
            self._waits.idle_since = now
            return None
        if self.ended_by:
            return self._settle(alive)
        return self._advance_if_ready(alive, elected, expecting, now)

    def _advance_if_ready(
        self, alive: Mapping[int, Status], elected: CheckpointInfo, expecting: bool, now: float
    ) -> R | None:
        """Do the next round's work and return its report, unless it must wait, as when `expecting` updates."""
        checkpoint = self.checkpoint.info
        round = self._choose_round(alive)
        if not (self._newest or checkpoint.round) and self._count_joined() < self.quorum:
            round = None
            self._waits.idle_since = now
        if (
            round is None
            or elected > checkpoint  # its download is under way
            or round > min(checkpoint.round + self.replicator.terms.span, self.last_round)
            or expecting
            or self._waits.is_reconnecting(alive, now - self.replicator.members.woke)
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
        blobs = dict(self._list_updates())
        checkpoint = self.checkpoint
        self._newest = {blob.author: blob.round for blob in sorted(blobs)}
        self._logbook.index_updates(blobs, self._read_stamps)
        if checkpoint.data:
            blobs[checkpoint.info.blob] = checkpoint.data
        inventory = hash_inventory(blobs)
        if self._applied:
            inventory = hash_blob(inventory + self._applied)[: len(inventory)]
        with self.lock:
            if inventory != self.inventory:
                self.inventory = inventory
                self.final = None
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
            phase: Phase = "done" if done else "training"
            if paused or self.ended_by == "failed":
                phase = "paused"
            self.replicator.status = self.replicator.status._replace(
                round=max(self.round, self._attendance.closed),
                phase=phase,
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

        Raises as `admission.check_claim` does.
        """
        with self.lock:
            operator = self.assignment.operator
            check_claim(self.replicator, operator, data, did, self._wall_clock(), self._has_place)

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
        `check_revocation`, or TooMany if the log is full.
        """
        with self.lock:
            log = self.replicator.log
            try:
                member = check_revocation(self.replicator, self.number, order)
                self._add_record(Record("revoke", self._find_next_round(), order))
            except Refusal as error:
                self.count_rejection("revocation", error)
                raise
            return member, log.schedule.removed[member]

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
            digest = log.digest
            schedule = log.schedule
            joiners = log.list_joiners()
        self._change_members(schedule, joiners)
        self._applied = digest
        self._first_round = schedule.tenures.get(self.number, (1, 0))[0]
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
        before = self.checkpoint.info
        window = self.options.window
        if elected != before and (elected.blob in received or not elected.round):
            self._adopt(elected, received.get(elected.blob, b""))
        if received:
            updates = sorted(blob for blob in received if blob.author != CHECKPOINT)
            self.merge({str(index): received[blob] for index, blob in enumerate(updates)})
            self.publish(received)
        if self.checkpoint.info == before:
            is_left = is_left_behind(alive, self.replicator.status.cohort, before.round)
            if self.is_newcomer and not is_left:  # it may lack updates that the others have folded
                return
            is_due = elected == before and (
                is_left or self._find_frontier(alive) >= before.round + 2 * window
            )
            if not (is_due or self.replicator.can_derive(elected)):
                return
            last = before.round + window
            if last > self._attendance.folded:  # or a crash followed the count
                self._attendance.members = self._count_rounds(last, last)
                self._attendance.folded = last
            self._fold(window)
        self._attendance.save(self.folder)
        self._commit()
        self.publish()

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
        """Return the round that the network has reached."""
        return find_frontier(self.replicator, self.number, alive, self._newest)

    def _has_missed_end(self, alive: Mapping[int, Status]) -> bool:
        """Return whether the others have trained the last round, and none of them awaits this member's update."""
        if not self._own_round < self.last_round <= self._find_frontier(alive):
            return False
        return not any(
            self._newest.get(member, 0) >= self.last_round and not status.inventory
            for member, status in select_active(alive).items()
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
        self._waits.idle_since = now
        if self.short_since is None and self._count_joined() >= self.quorum:
            self.short_since = now
        return True

    @property
    def _patience(self) -> float:
        """The seconds to wait for a live peer: `max_wait`, or longer if this member's own work is long."""
        if not self._pace.longest_wait:  # it has just started
            self._pace.record_work(self._logbook.list_speeds().get(self.number, 0.0))
        return max(self.options.max_wait, min(self._pace.longest_wait, self.wait_limit))

    def _expects_updates(self, alive: Mapping[int, Status], is_downloading: bool, now: float) -> bool:
        """Return whether to wait for updates that live peers owe or hold."""
        active = select_active(alive)
        owing = {
            member: self._newest.get(member, 0)
            for member, status in active.items()
            if self._is_finishing(member) and not self._waits.has_passed(status, self._own_round)
        }
        if now - self._waits.idle_since >= self._patience:
            self._waits.give_up_on(owing)
            return False
        announced = median_high([self._own_round, *(status.round for status in active.values())])
        is_behind = announced > max(self._own_round, self._find_frontier(alive)) + 1
        return is_downloading or is_behind or self._waits.awaits_any(owing)

    def _holds_for_absent(self, round: int, alive: Mapping[int, Status], now: float) -> bool:
        """Return whether `round` waits for a paused or silent member."""
        present = {member for member, status in alive.items() if status.phase != "paused" or status.inventory}
        absent = self.replicator.roster.keys() - present - {self.number}
        if all(self._newest.get(member, 0) >= round for member in absent):
            return False
        if not self._waits.may_hold(round, self.last_round, self.seconds_left):
            return False
        return self._waits.charge_absence(absent, round, self.last_round, self.wait_limit, now)

    def _is_finishing(self, agent: int) -> bool:
        """Return whether `agent` owes an update for this member's most recent round, however far behind it is."""
        round = self._own_round
        return self._newest.get(agent, 0) < round and self.replicator.log.schedule.counts(agent, round)

    def _choose_round(self, alive: Mapping[int, Status]) -> int | None:
        """Return the round to train next: after this member's last and the checkpoint, and at least the median.

        Subclasses may return None to wait.
        """
        return max(self._own_round + 1, self.checkpoint.info.round + 1, self._find_frontier(alive))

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
            self.failure = error
            self._failures = self._failures + 1
            cause = self._describe_failure(error)
            is_fatal = self.ended_by == "failed"
            self._logbook.note_failed_round(round, cause, is_fatal=is_fatal)
            if not is_fatal:
                return False
            self._report_end()
            return None
        self.failure = None
        self._failures = 0
        with self.lock:
            self.replicator.members.tick(self.clock())
        self._has_discarded = self.replicator.members.woke > began and not self._has_discarded
        return None if self._has_discarded else True

    def _note_failed_evaluation(self, round: int, error: Exception) -> None:
        """Log the exception of an evaluation, and add a warning."""
        logger.warning("the evaluation of round %d failed", round, exc_info=error)
        self._logbook.note_failed_evaluation(round, self._describe_failure(error))

    def _count_rounds(self, last: int, due: int) -> dict[int, MemberRounds]:
        """Return all members' rounds up to `last`, where the updates up to round `due` should have arrived."""
        last = min(last, self.checkpoint.info.round + self.replicator.terms.span)
        return self._logbook.count_rounds(self.replicator.log.schedule, last, due)

    def _summarize(self, *, has_ended: bool) -> None:
        """Update `summary`. A stop or a time limit may leave members one round apart."""
        due = self._own_round
        if not has_ended or self.ended_by != "rounds":
            due -= 1
        last = max([self._own_round, *self._newest.values()])
        self.summary = self._logbook.summarize(self._count_rounds(last, due))

    def _report_end(self) -> None:
        """Complete, store and log `summary`."""
        self._summarize(has_ended=True)
        report_summary(self.summary, self.folder)

    def _settle(self, alive: Mapping[int, Status]) -> R | None:
        """Run the final evaluation once the live members hold the same updates, and return its report, else None.

        It runs again only if more updates arrive. Peers that keep training or disagree delay it for a limited time.
        """
        if self.final is not None:
            return None
        self.phase = "settling"
        is_agreed = all_agree(alive, self.replicator.status.cohort, self.inventory)
        is_busy = any(status.phase == "training" for status in alive.values())
        if self._is_awaiting or (is_busy and self._waits.idle_seconds < self._patience):
            self._waits.restart_settling()
            return None
        if not is_agreed and self._waits.settling_seconds < self._settle_seconds:
            return None
        self._logbook.note_agreement(is_agreed)
        report, final = self._evaluate_final(self._own_round)
        self._close(self._own_round)
        self._report_end()
        with self.lock:
            self.final = final
            self.phase = "finished"
        self._waits.idle_since = self.clock()
        return report

    @property
    def _settle_seconds(self) -> float:
        """The idle time after which the final evaluation no longer waits for peers to agree."""
        return SETTLE_TIMEOUTS * self.options.peer_timeout

    def _total_counts(self) -> dict[str, float]:
        """Move the replicator's rejections into `counts`, and return a copy of `counts` without clearing it."""
        with self.lock:
            self.count({f"refused/{name}": count for name, count in self.replicator.rejections.items()})
            self.replicator.rejections.clear()
            return dict(self.counts)
