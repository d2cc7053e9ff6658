"""The frozen bases of an agent that trains `cores`. Its state holds only the cores, which mean nothing without them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
from safetensors import SafetensorError, safe_open
from safetensors.numpy import save

from symphony_fl.storage.adapter_files import adapters_in
from symphony_fl.storage.checkpoints import compute_checksum, hash_array
from symphony_fl.storage.folders import FolderError, write_atomically
from symphony_fl.storage.versions import FormatError, describe_version

BASES = "bases.safetensors"  # in a state directory
CORES = "cores.safetensors"  # beside the PEFT files of its adapters
VERSION = 1


@dataclass(frozen=True)
class Bases:
    """V and U in float16, under the names of LoRA's A and B. Nearly equal bases have the same `fingerprint`."""

    arrays: Mapping[str, np.ndarray]
    fingerprint: bytes

    @property
    def checksum(self) -> str:
        """The digest of the exact values."""
        return compute_checksum(
            self.fingerprint.hex(), {name: hash_array(one) for name, one in self.arrays.items()}
        )

    def save(self, folder: Path) -> None:
        """Write the bases into a folder atomically."""
        metadata = {"version": str(VERSION), "fingerprint": self.fingerprint.hex(), "sha256": self.checksum}
        write_atomically(folder / BASES, save(dict(self.arrays), metadata))


def read_checksum(folder: Path) -> str:
    """Return the checksum that the bases in a folder state, without reading them. Raises FolderError."""
    with _open_bases(folder) as file:
        return str(file.metadata()["sha256"])


def read_bases(folder: Path) -> Bases:
    """Return the bases in a folder. Raises FolderError if they are missing, corrupt or too new."""
    with _open_bases(folder) as file:
        metadata = file.metadata()
        if (version := int(metadata["version"])) > VERSION:
            raise FormatError(describe_version(folder / BASES, version, VERSION))
        bases = Bases(file.get_tensors(), bytes.fromhex(metadata["fingerprint"]))
        if bases.checksum != metadata["sha256"]:
            raise SafetensorError("its checksum does not match")
        return bases


def holds_cores(start: Path) -> bool:
    """Return whether a run or a PEFT folder has cores, in state directories with their bases."""
    adapters = adapters_in(start)
    return bool(adapters) and all(
        (one / CORES).is_file() and (one.parent / BASES).is_file() for one in adapters
    )


@contextmanager
def _open_bases(folder: Path) -> Iterator[Any]:
    try:
        with safe_open(folder / BASES, framework="numpy") as file:
            yield file
    except FormatError:
        raise
    except (OSError, SafetensorError, KeyError, TypeError, ValueError) as error:
        raise FolderError(
            f"{folder / BASES}: is unreadable ({error}); copy it from another agent of the run"
        ) from None
