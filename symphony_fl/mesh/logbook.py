"""A member's record of everyone's rounds and speeds, and the warnings of its summary."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from logging import getLogger
from pathlib import Path

from symphony_fl.exchange.replication.packets import (
    Blob,
    BlobId,
    Status,
)
from symphony_fl.exchange.replication.records import Schedule
from symphony_fl.mesh.attendance import Attendance, Stamps
from symphony_fl.mesh.pace import read_seconds
from symphony_fl.mesh.progress import SUMMARY, MemberRounds, RunSummary
from symphony_fl.storage.folders import write_atomically

logger = getLogger("flwr")


class Logbook:
    """The stamps of the stored updates, which complete the `attendance` of earlier rounds.

    Attributes
    ----------
    warnings : about this member, by topic; new ones replace those of their topic
    """

    def __init__(self, own_id: int, attendance: Attendance) -> None:
        self._own_id = own_id
        self._attendance = attendance
        self._stamps: Stamps = {}
        self._stamps_by_blob: dict[BlobId, Stamps] = {}
        self.warnings: dict[str, list[str]] = {}

    def index_updates(
        self, blobs: Mapping[BlobId, Blob], read_stamps: Callable[[BlobId, bytes], Stamps]
    ) -> None:
        """Read the stamps of new updates, and forget those of updates that are no longer stored."""
        known = self._stamps_by_blob
        self._stamps_by_blob = {
            blob: known.get(blob) or read_stamps(blob, blobs[blob][:]) for blob in sorted(blobs)
        }
        self._stamps = {key: stamp for one in self._stamps_by_blob.values() for key, stamp in one.items()}

    def list_speeds(self, since: int = 0) -> dict[int, float]:
        """Return the seconds per full round of the members that have trained in round `since` or later."""
        stated = (
            (member, read_seconds(stamp)) for (round, member), stamp in self._stamps.items() if round >= since
        )
        return {member: seconds for member, seconds in stated if seconds}

    def count_rounds(self, schedule: Schedule, last: int, due: int) -> dict[int, MemberRounds]:
        """Return all members' rounds up to `last`, where the updates up to round `due` should have arrived."""
        members = {*range(schedule.founders), *schedule.tenures}
        return self._attendance.count(members, self._stamps, schedule, last, due)

    def summarize(self, members: dict[int, MemberRounds]) -> RunSummary:
        """Return the summary of the result of `count_rounds`, with all warnings."""
        own = [warning for topic in self.warnings.values() for warning in topic]
        return RunSummary(members=members, warnings=self._attendance.list_warnings(members) + own)

    def note_failed_round(self, round: int, cause: str, *, is_fatal: bool) -> None:
        """Warn of failed training."""
        if is_fatal:
            warning = f"member {self._own_id} stopped in round {round} after repeated failures: {cause}"
        else:
            warning = f"member {self._own_id} failed in round {round}: {cause}"
        self.warnings["train"] = [warning]

    def note_failed_evaluation(self, round: int, cause: str) -> None:
        """Warn of a failed evaluation."""
        self.warnings["evaluate"] = [f"member {self._own_id} could not evaluate round {round}: {cause}"]

    def note_split_cohort(self, alive: Mapping[int, Status], cohort: bytes) -> None:
        """Warn of each peer that took this member's model, but whose updates cannot be merged."""
        for member, status in alive.items():
            if status.cohort != cohort and status.cohort[:1] == cohort[:1]:
                self.warnings[f"cohort {member}"] = [
                    f"members {self._own_id} and {member} have different weights or initial adapters for one model, "
                    "so they merge no updates"
                ]

    def note_change(self, is_unchanged: bool) -> None:
        """Warn if the final model is the initial one."""
        self.warnings["change"] = []
        if is_unchanged:
            self.warnings["change"].append("the run trained nothing: the weights are the initial ones")

    def note_agreement(self, is_agreed: bool) -> None:
        """Warn if the live members have ended with different updates."""
        self.warnings["agreement"] = []
        if not is_agreed:
            self.warnings["agreement"].append("a live member ended with other updates, so its model differs")


def report_summary(summary: RunSummary, folder: Path) -> None:
    """Store the summary of an ended run in the member's folder, and log it."""
    write_atomically(folder / SUMMARY, summary.model_dump_json().encode())
    logger.info("%s", summary.describe())
    for warning in summary.warnings:
        logger.warning("%s", warning)
