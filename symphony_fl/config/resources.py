"""Threads, memory and devices of the agents on one machine, as stored in a run's or a device's `resources.json`."""

from __future__ import annotations

import re
from dataclasses import asdict, dataclass
from pathlib import Path

from pydantic import NonNegativeInt, TypeAdapter

from symphony_fl.storage.folders import FolderError, read_file, write_json

RESOURCES_FILE = "resources.json"
_UNITS = {"mb": 10**6, "gb": 10**9, "mib": 2**20, "gib": 2**30}
_SIZE = re.compile(r"([0-9]{1,9}(?:\.[0-9]{1,9})?) ?([mg]i?b)")


@dataclass(frozen=True)
class Resources:
    """PyTorch threads and memory budget in bytes per agent, and the number of concurrent agents. 0 means unset.

    `devices` has a PyTorch device per concurrent agent, or is empty if `model.device` applies.
    """

    threads: NonNegativeInt = 0
    memory: NonNegativeInt = 0
    at_once: NonNegativeInt = 0
    devices: tuple[str, ...] = ()

    def describe(self) -> str:
        """Return a phrase such as "2 threads and up to 2.5 GB"."""
        memory = f"up to {self.memory / 1e9:.3g} GB" if self.memory else "a share of the accelerator's memory"
        return f"{self.threads} thread{'s' if self.threads != 1 else ''} and {memory}"


def parse_memory(text: str) -> int:
    """Convert a size such as "2.5GB" to bytes, and "auto" to 0. Raises ValueError."""
    if text == "auto":
        return 0
    match = _SIZE.fullmatch(text.lower())
    size = round(float(match[1]) * _UNITS[match[2]]) if match else 0
    if not size:
        raise ValueError("must be auto or a positive size in MB, GB, MiB or GiB, such as 2.5GB")
    return size


def write_resources(folder: Path, resources: Resources) -> None:
    """Replace the folder's `resources.json` atomically."""
    write_json(folder / RESOURCES_FILE, asdict(resources))


def read_resources(folder: Path) -> Resources:
    """Read the folder's `resources.json`; all fields are unset without one. Raises FolderError if it is corrupt."""
    path = folder / RESOURCES_FILE
    if not path.exists():
        return Resources()
    try:
        return TypeAdapter(Resources).validate_json(read_file(path))
    except OSError, ValueError:
        raise FolderError(f"{path}: cannot be read; delete it to choose threads and memory again") from None
