"""The stores that receive a run's spool: MLflow, or files that TensorBoard or Weights & Biases read.

`tracking.uri` chooses: `tensorboard:FOLDER`, `wandb:FOLDER`, and anything else is MLflow's.
"""

from __future__ import annotations

import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Any, Protocol

from symphony_fl.storage.event_files import event_files
from symphony_fl.tracking.spool import Entry, Spool

TOGETHER = 200  # most records in one batch


class Store(Protocol):
    """A destination that applies a spool's records idempotently."""

    def reach(self, patience: int) -> None:
        """Connect before a delivery, and set the request timeout in seconds."""

    def apply(self, entries: Sequence[Entry], folder: Path) -> None:
        """Apply one record, or a batch of metric records. `folder` is the run directory.

        Raises
        ------
        StoreAway
            They must be applied again later.
        """

    def close(self) -> None:
        """Close the store; this process sends nothing more."""


def open_store(uri: str, state: dict[str, Any]) -> Store:
    """Return the store for `tensorboard:FOLDER`, `wandb:FOLDER` or else an MLflow URI, without connecting yet.

    The store records its run ids in `state`, which the spool persists.

    Raises
    ------
    FolderError
        See `event_files`.
    """
    match event_files(uri):  # each package is loaded only where it is used: that takes seconds
        case ("tensorboard", folder):
            from symphony_fl.tracking.tensorboard_store import TensorBoardStore

            return TensorBoardStore(folder, state)
        case ("wandb", folder):
            from symphony_fl.tracking.wandb_store import WandbStore

            return WandbStore(folder, state)
    from symphony_fl.tracking.mlflow_store import MLflowStore

    return MLflowStore(uri, state)


def replay(spool: Spool, store: Store, folder: Path, seconds: float, patience: int) -> None:
    """Send a spool's pending records to a store in order, for up to `seconds`, and save the progress.

    `folder` is the run directory, and the last argument the timeout of one request in seconds.

    Raises
    ------
    StoreAway
        The store cannot be reached; earlier deliveries are still counted.
    """
    if not spool.pending:
        return
    until = time.monotonic() + seconds
    try:
        store.reach(patience)
        for entries, sizes in _batch_entries(spool.waiting()):
            store.apply(entries, folder)
            for size in sizes:
                spool.delivered(size)
            if time.monotonic() > until:
                return
    finally:
        spool.save()


def _batch_entries(waiting: Iterable[tuple[Entry, int]]) -> Iterator[tuple[list[Entry], list[int]]]:
    """Yield the records and their sizes in order, batching consecutive metric records."""
    entries: list[Entry] = []
    sizes: list[int] = []
    for entry, size in waiting:
        if entries and (len(entries) == TOGETHER or not entry["do"] == entries[-1]["do"] == "metrics"):
            yield entries, sizes
            entries = []
            sizes = []
        entries.append(entry)
        sizes.append(size)
    if entries:
        yield entries, sizes
