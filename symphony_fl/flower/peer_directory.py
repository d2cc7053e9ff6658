"""A peer's directory, from which it resumes.

key, assignment.json   its identity; the manifest, the membership records and the peers' addresses
operator.key           the founder's key for invitations
invitation             the run's invitation, with the current members' addresses
initial, checkpoint    the initial model, and the sum of the updates that are no longer stored
updates/               the updates since then, which are verified again when they are read
progress               its last round, with that round's update, the residual and the metrics
scratch/               large values of the running process
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Mapping
from functools import cached_property
from itertools import chain
from pathlib import Path
from typing import NamedTuple

import msgpack
from pydantic import TypeAdapter, ValidationError

from symphony_fl.exchange.replication.checkpoint import mark_bytes
from symphony_fl.exchange.replication.packets import Blob, hash_blob
from symphony_fl.flower.errors import GossipError
from symphony_fl.flower.scratch import Scratch
from symphony_fl.mesh.assignment import ASSIGNMENT, Assignment
from symphony_fl.storage.folders import made, write_atomically

VERSION = 1
_CHECKSUM_BYTES = 20
_CHUNK_BYTES = 1 << 20

Metrics = dict[str, dict[int, dict[str, int | float | list[int] | list[float]]]]
"""Stage -> round -> metrics."""


class Progress(NamedTuple):
    """A peer's own state after a round. One write commits the round with its update, so it never signs two."""

    round: int
    update: bytes
    residual: Blob
    metrics: Metrics


_PROGRESS = TypeAdapter(tuple[int, bytes, bytes, Metrics])


class PeerDirectory:
    """The files of one peer. The caller holds the directory's lock."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._updates = made(folder / "updates")

    @cached_property
    def scratch(self) -> Scratch:
        """The temporary files of this process."""
        return Scratch(self.folder / "scratch")

    def read_assignment(self) -> Assignment | None:
        """Load the run's signed manifest, membership records and addresses; None before the peer has entered a run.

        Raises GossipError if the file is corrupt.
        """
        path = self.folder / ASSIGNMENT
        try:
            return Assignment.model_validate_json(path.read_bytes()) if path.exists() else None
        except ValidationError:
            raise self.build_error(ASSIGNMENT) from None

    def write(self, name: str, *parts: Blob) -> None:
        """Write the concatenated parts atomically, with a version and a checksum, without loading them whole."""

        def read_chunks() -> Iterator[bytes]:
            return (
                part[start : start + _CHUNK_BYTES]
                for part in parts
                for start in range(0, len(part), _CHUNK_BYTES)
            )

        checksum = hashlib.sha256()
        for chunk in read_chunks():
            checksum.update(chunk)
        head = bytes([VERSION]) + checksum.digest()[:_CHECKSUM_BYTES]
        write_atomically(self.folder / name, lambda: chain([head], read_chunks()))

    def read(self, name: str) -> bytes:
        """Return the data that `write` stored; empty if missing. Raises GossipError for a bad checksum or version."""
        if not (self.folder / name).exists():
            return b""
        stored = (self.folder / name).read_bytes()
        data = stored[1 + _CHECKSUM_BYTES :]
        if stored[: 1 + _CHECKSUM_BYTES] != bytes([VERSION]) + hash_blob(data):
            raise self.build_error(name)
        return data

    def write_progress(self, progress: Progress) -> None:
        """Save the last trained round with its update, residual and metrics, in one atomic write."""
        round, update, residual, metrics = progress
        head = msgpack.Packer().pack_array_header(4) + msgpack.packb(round) + mark_bytes(len(update))
        self.write("progress", head, update, mark_bytes(len(residual)), residual, msgpack.packb(metrics))

    def read_progress(self) -> Progress:
        """Return the last saved progress, or that of round 0 if there is none. Raises GossipError if it is corrupt."""
        data = self.read("progress")
        return (
            Progress(*_PROGRESS.validate_python(msgpack.unpackb(data, strict_map_key=False)))
            if data
            else Progress(0, b"", b"", {})
        )

    def write_updates(self, stored: Mapping[str, Blob]) -> None:
        """Write the missing updates, one file per key, and delete the files of all keys that are not in `stored`."""
        wanted = {key.replace("/", "_"): data for key, data in stored.items()}
        present = {file.name for file in self._updates.iterdir()}
        for name in wanted.keys() - present:
            write_atomically(self._updates / name, wanted[name][:])
        for name in present - wanted.keys():
            (self._updates / name).unlink(missing_ok=True)

    def read_updates(self) -> Iterator[bytes]:
        """Return the stored updates, unverified."""
        return (file.read_bytes() for file in sorted(self._updates.iterdir()))

    def build_error(self, name: str) -> GossipError:
        """Return the error for a file that cannot be used."""
        return GossipError(
            f"{self.folder / name}: is missing, corrupt or from a newer release; upgrade symphony-fl, "
            "or join again with a new directory"
        )
