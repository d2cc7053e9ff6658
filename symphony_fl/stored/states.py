"""Conversion of the agent state that release 0.1 stored.

The conversion happens in memory. The original files remain until the next commit replaces them atomically.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any

import numpy as np

from symphony_fl.identity.replay_window import ReplayWindow
from symphony_fl.storage.versions import read_state_version

CONVERTIBLE_VERSION = 4
_OPEN = "rule/pool/open_sizes"


def is_convertible(text: str, arrays: Mapping[str, np.ndarray], checksum: str) -> bool:
    """Return whether a state file's metadata and arrays are an intact state of release 0.1."""
    if dict(json.loads(text)).get("format") != f"symphony-home-{CONVERTIBLE_VERSION}":
        return False
    hasher = hashlib.sha256(text.encode())
    for name, array in sorted(arrays.items()):
        hasher.update(f"{name} {array.dtype} {array.shape}".encode())
        hasher.update(array.tobytes())
    return hasher.hexdigest() == checksum


def upgrade_state(
    meta: dict[str, Any], arrays: dict[str, np.ndarray]
) -> tuple[dict[str, Any], dict[str, np.ndarray]]:
    """Convert the metadata and arrays of a state of release 0.1 to the current format."""
    meta = meta | {"held": [], "evidence": [], "debts": {}, "excluded": {}, "earlier": {}}
    return meta, arrays | _upgrade_robust_combiner(arrays) if _OPEN in arrays else arrays


def _upgrade_robust_combiner(arrays: Mapping[str, np.ndarray]) -> dict[str, np.ndarray]:
    """Add senders to the updates of incomplete rounds. Their order is unknown, so they are assigned by index."""
    seen = ReplayWindow(0)
    seen.load_state(arrays["rule/seen"])
    updates = arrays[_OPEN].tolist()
    senders = {
        round: [sender for sender in sorted(seen.newest) if not seen.is_new(sender, round)]
        for round, _ in updates
    }
    # The last column is 0 because 0.1 added only complete rounds to the total.
    rows = np.array([(round, senders[round].pop(0), size, 0) for round, size in updates], np.int64).reshape(
        -1, 4
    )
    return {_OPEN: rows, "rule/pool/heard": rows[:, :2].copy()}


def has_only_convertible_states(files: Iterable[Path]) -> bool:
    """Return whether the readable state files, at least one, are of release 0.1, which recorded no identity."""
    return set(map(read_state_version, files)) - {0} == {CONVERTIBLE_VERSION}
