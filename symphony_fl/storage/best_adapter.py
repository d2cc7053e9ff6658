"""The adapter that an agent exports if its last one is worse.

With validation rows, it is the one that scored best on them. Without, it is the start, with its held-out score.
"""

from __future__ import annotations

import json
import logging
from collections.abc import Mapping, Sequence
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
EXPORTED_ROUND = "exported_round"  # metric of an evaluation that exported an earlier adapter than it scored
VERSION = 1


@dataclass(frozen=True)
class BestAdapter:
    """A flat adapter after `round`. `criterion` is higher for a better one, on the rows with the digest `rows`.

    `curve` calibrates its confidence, unless every evaluation measures that again.
    """

    adapter: np.ndarray
    round: int
    criterion: float
    rows: str
    curve: Sequence[float] = ()

    def save(self, folder: Path) -> None:
        """Replace the folder's best adapter atomically."""
        values = {"round": self.round, "criterion": self.criterion, "rows": self.rows, "curve": self.curve}
        text = json.dumps(values)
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
    except SafetensorError, KeyError, TypeError, ValueError:
        pass
    logger.warning("%s: is corrupt; the next evaluation replaces it", path)
    return None


def read_exported_round(folder: Path) -> int | None:
    """Return the round of the best adapter if the agent's last evaluation exported that one, and otherwise None."""
    best = read_best_adapter(folder) if (folder / LAST_ADAPTER).is_dir() else None
    return None if best is None else best.round


def report_initial_adapters(run: Path, homes: Mapping[int, Path]) -> None:
    """Log which of a run's agents, given with their state directories, exported their initial adapter."""
    if agents := [str(agent) for agent, home in homes.items() if read_exported_round(home) == 0]:
        logger.warning(
            "%s: training lowered the score of agent %s, so its initial adapter is used; "
            "`symphony export --last` gives the last one",
            run.name,
            ", ".join(agents),
        )


def locate_shared_adapter(folder: Path, *, gossips: bool) -> Path:
    """Return the PEFT folder from which a device continues a run with others.

    All devices hold the same last adapter, unlike the best one on their own rows. One whose training did not beat the
    start proposes that instead if the new run `gossips`, since only then can the devices adopt the majority's.
    """
    is_worse = gossips and read_exported_round(folder) == 0
    return folder / (LAST_ADAPTER if (folder / LAST_ADAPTER).is_dir() and not is_worse else "adapter")
