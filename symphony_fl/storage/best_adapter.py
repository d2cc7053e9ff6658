"""The adapter that scored best on an agent's validation rows."""

from __future__ import annotations

import json
import logging
from dataclasses import dataclass
from pathlib import Path

import numpy as np
from safetensors import SafetensorError, safe_open
from safetensors.numpy import save

from symphony_fl.storage.checkpoints import compute_checksum, hash_array
from symphony_fl.storage.folders import write_atomically
from symphony_fl.storage.versions import FormatError, describe_version

logger = logging.getLogger(__name__)

FILE = "best.safetensors"
LAST_ADAPTER = "last-adapter"  # the PEFT folder of the last adapter, where `adapter` holds the best one
VERSION = 1


@dataclass(frozen=True)
class BestAdapter:
    """A flat adapter after `round`. `criterion` is higher for a better one, on the rows with the digest `rows`."""

    adapter: np.ndarray
    round: int
    criterion: float
    rows: str

    def save(self, folder: Path) -> None:
        """Replace the folder's best adapter atomically."""
        text = json.dumps({"round": self.round, "criterion": self.criterion, "rows": self.rows})
        checksum = compute_checksum(text, {"adapter": hash_array(self.adapter)})
        metadata = {"version": str(VERSION), "best": text, "sha256": checksum}
        write_atomically(folder / FILE, save({"adapter": self.adapter}, metadata))


def read_best_adapter(folder: Path) -> BestAdapter | None:
    """Return an agent's best adapter, or None if it is missing or corrupt. Raises FormatError if it is too new."""
    path = folder / FILE
    if not path.is_file():
        return None
    try:
        with safe_open(path, framework="numpy") as file:
            metadata = file.metadata()
            if (version := int(metadata["version"])) > VERSION:
                raise FormatError(describe_version(path, version, VERSION))
            adapter = file.get_tensor("adapter")
        if metadata["sha256"] == compute_checksum(metadata["best"], {"adapter": hash_array(adapter)}):
            return BestAdapter(adapter, **json.loads(metadata["best"]))
    except (SafetensorError, KeyError, TypeError, ValueError):
        pass
    logger.warning("%s: is corrupt; the next validation replaces it", path)
    return None
