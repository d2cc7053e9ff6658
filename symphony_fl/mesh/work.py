"""The work that `RoundLoop` schedules, and leaves to an agent or a Flower app."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from typing import Any

from symphony_fl.exchange.replication.checkpoint import Checkpoint
from symphony_fl.exchange.replication.packets import (
    Blob,
    BlobId,
)
from symphony_fl.exchange.replication.records import Schedule
from symphony_fl.mesh.attendance import Stamps


class MemberWork[R](ABC):
    """A member's state, training and evaluation. `R` is the report of a round or an evaluation."""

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

    def _has_place(self, number: int) -> bool:
        """Return whether the run's capacity allows a member with this id. By default, any id is allowed."""
        return True

    def _describe_failure(self, error: Exception) -> str:
        """Return the cause of a failure, without private text."""
        return type(error).__name__
