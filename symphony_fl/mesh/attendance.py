"""Each member's rounds, counted from the signed updates, and the warnings that follow from them."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from logging import getLogger
from pathlib import Path

from pydantic import BaseModel, ValidationError

from symphony_fl.exchange.replication.records import Schedule
from symphony_fl.mesh.pace import FAILED, UNSAMPLED
from symphony_fl.mesh.progress import MemberRounds
from symphony_fl.storage.folders import write_atomically

ATTENDANCE = "attendance.json"

Stamps = Mapping[tuple[int, int], int]
"""The stamps (`pace.py`) of the stored updates, by (round, member)."""


class Attendance(BaseModel):
    """The facts about past rounds that a checkpoint does not hold."""

    unknown: int = 0  # rounds up to this one came in a checkpoint, without their authors
    folded: int = 0  # `members` covers the rounds after `unknown`, up to this one
    members: dict[int, MemberRounds] = {}
    closed: int = 0  # the round with which the run ended

    @classmethod
    def load(cls, folder: Path) -> Attendance:
        """Read a member's file. Without a valid one, the rounds in its checkpoint are unknown."""
        try:
            return cls.model_validate_json((folder / ATTENDANCE).read_bytes())
        except ValidationError:
            getLogger("flwr").warning("%s: is corrupt, so rounds are counted anew", folder / ATTENDANCE)
        except FileNotFoundError:
            pass
        return cls()

    def save(self, folder: Path) -> None:
        """Write the file atomically."""
        write_atomically(folder / ATTENDANCE, self.model_dump_json().encode())

    def restart(self, round: int) -> None:
        """Count only the rounds after `round`."""
        self.unknown = round
        self.folded = round
        self.members = {}

    def count(
        self, members: Iterable[int], stamps: Stamps, schedule: Schedule, last: int, due: int
    ) -> dict[int, MemberRounds]:
        """Return the members' rounds up to `last`. A missing update counts as missed up to round `due`."""
        counts = {member: self.members.get(member, MemberRounds()).model_copy() for member in sorted(members)}
        for member, rounds in counts.items():
            span = range(self.folded + 1, last + 1)
            own = {round: stamps.get((round, member)) for round in span if schedule.counts(member, round)}
            rounds.trained += sum(stamp not in (None, FAILED, UNSAMPLED) for stamp in own.values())
            rounds.failed += sum(stamp == FAILED for stamp in own.values())
            rounds.missed += sum(stamp is None and round <= due for round, stamp in own.items())
        return counts

    def list_warnings(self, members: Mapping[int, MemberRounds]) -> list[str]:
        """Return a sentence for each member that lost rounds, and one for uncounted rounds."""
        warnings = []
        for member, rounds in members.items():
            if lost := rounds.describe_losses():
                total = rounds.trained + rounds.failed + rounds.missed
                warnings.append(
                    f"member {member} trained in {rounds.trained} of its {total} rounds ({lost}), "
                    "so the model may be worse on its data"
                )
        if self.unknown:
            warnings.append(f"rounds 1 to {self.unknown} came from a checkpoint, and are not counted")
        return warnings
