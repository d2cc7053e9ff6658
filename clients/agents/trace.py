"""A record of an agent's own updates, for comparing them across agents (the paper, section 6.4).

An update is the adapter after one round of local training minus the adapter before it. Consecutive updates
give the agent's smoothness, which is reported with the round. At every evaluation the agent writes its newest
update and its movement since the start to its state directory, as safetensors. They are never sent.

    trace/
      update-00007.npy             float32 [P], of the agent's last two rounds
      evaluated-00006.safetensors  update and movement, float32 [P], as of the evaluation of the network's round 6

The run does not depend on these files. A round that is repeated after a kill writes the same ones again.
"""

from __future__ import annotations

import io
from pathlib import Path

import numpy as np
from safetensors.numpy import save

from symphony_fl.metrics.paper_metrics import cosine
from symphony_fl.storage.folders import write_atomically


class Trace:
    """The trace in an agent's state directory. Unless `wanted` (`tracking.trace`), nothing is stored or reported."""

    def __init__(self, home: Path, wanted: bool) -> None:
        self.folder = home / "trace"
        self.wanted = wanted
        if wanted:
            self.folder.mkdir(parents=True, exist_ok=True)

    def learnt(self, round: int, update: np.ndarray) -> dict[str, float]:
        """Store a round's update, float32 [P], and delete those before the previous round's.

        Return {"smoothness": cosine similarity with the previous update}; empty if that is missing or either is zero.
        """
        if not self.wanted:
            return {}
        data = io.BytesIO()
        np.save(data, update.astype(np.float32), allow_pickle=False)
        write_atomically(self._locate_update(round), data.getvalue())
        for old in self.folder.glob("update-*.npy"):
            if old < self._locate_update(round - 1):
                old.unlink()
        if not self._locate_update(round - 1).is_file():
            return {}
        previous = np.load(self._locate_update(round - 1), allow_pickle=False)
        similarity = cosine(previous, update)
        return {} if similarity is None else {"smoothness": similarity}

    def evaluated(self, round: int, movement: np.ndarray) -> None:
        """Save the newest stored update, if any, and `movement`, the adapter minus the initial one, float32 [P]."""
        updates = sorted(self.folder.glob("update-*.npy")) if self.wanted else []
        if not updates:
            return
        update = np.load(updates[-1], allow_pickle=False)
        arrays = {"update": update, "movement": np.ascontiguousarray(movement, np.float32)}
        write_atomically(self.folder / f"evaluated-{round:05}.safetensors", save(arrays))

    def _locate_update(self, round: int) -> Path:
        return self.folder / f"update-{round:05}.npy"
