"""Checksums of an agent's state file, and read access to its adapter. `clients/home/state_file.py` writes the file."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
from safetensors import SafetensorError, safe_open

from symphony_fl.storage.folders import FolderError
from symphony_fl.stored.states import is_convertible


def hash_array(array: np.ndarray) -> bytes:
    """Return the SHA-256 of an array with its type and shape."""
    hasher = hashlib.sha256(f"{array.dtype} {array.shape} ".encode())
    hasher.update(np.ascontiguousarray(array).reshape(-1).view(np.uint8).data)
    return hasher.digest()


def compute_checksum(text: str, digests: Mapping[str, bytes]) -> str:
    """Return the SHA-256 of the metadata and the arrays' digests, in the order of names."""
    hasher = hashlib.sha256(text.encode())
    for name in sorted(digests):
        hasher.update(name.encode() + b"\0" + digests[name])
    return hasher.hexdigest()


def read_committed_adapter(home: Path) -> tuple[np.ndarray, int]:
    """Return the flat adapter and round from the state file in an agent's state directory, or else from its copy.

    Raises FolderError if neither is present with a valid checksum.
    """
    adapter, state = read_commit(home)
    return adapter, state["round"]


def read_commit(home: Path) -> tuple[np.ndarray, dict[str, Any]]:
    """Return the flat adapter and the metadata of an agent's last intact commit. Raises FolderError."""
    for path in filter(Path.is_file, (home / "state.safetensors", home / "state.copy.safetensors")):
        with (
            suppress(SafetensorError, KeyError, TypeError, ValueError),
            safe_open(path, framework="numpy") as file,
        ):
            text = file.metadata()["state"]
            checksum = file.metadata()["sha256"]
            arrays = {name: file.get_tensor(name) for name in file.keys()}
            digests = {name: hash_array(array) for name, array in arrays.items()}
            if checksum == compute_checksum(text, digests) or is_convertible(text, arrays, checksum):
                return arrays["adapter"], json.loads(text)
    raise FolderError(f"{home}: holds no intact agent state; for a run on devices, export with --device")
