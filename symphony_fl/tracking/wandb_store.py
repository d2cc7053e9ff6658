"""A run's spool as an offline run of Weights & Biases: `wandb sync FOLDER/wandb/offline-run-*` uploads it.

Nothing leaves this machine before that. The agents' metrics are in the same run, below `agent-<number>/`. Adapters stay
in the run's folder.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import wandb

from symphony_fl.tracking.spool import PARENT, Entry

ROUND = "round"  # the x axis of all metrics


class WandbStore:
    """Offline runs below a folder.

    Parameters
    ----------
    folder : that gets a folder `wandb`
    state : of the spool: `runs`, name -> id; `project` and `name` of the run
    """

    def __init__(self, folder: Path, state: dict[str, Any]) -> None:
        self._folder = folder
        self._state = state
        self._open: wandb.Run | None = None
        self._failed = False

    def reach(self, patience: int) -> None:
        """Do nothing; files need no connection."""

    def apply(self, entries: Sequence[Entry], folder: Path) -> None:
        """Log the records to the offline run."""
        for entry in entries:
            self._write(entry, folder)

    def close(self) -> None:
        """Finish the open offline run, if any, with exit code 1 if the tracked run failed or was killed."""
        if self._open is not None:
            self._open.finish(exit_code=int(self._failed))
            self._open = None

    def _write(self, entry: Entry, folder: Path) -> None:
        """Log a record's config, metrics, PNG image or final status to the offline run, and ignore other records."""
        if entry["do"] == "create":
            self._state["runs"] = dict.fromkeys(entry["runs"], entry["key"])
            self._state |= {
                "project": entry["experiment"],
                "name": entry["runs"][PARENT]["mlflow.runName"],
            }
            self._run().config.update({"recipe": entry["params"], "run": entry["runs"][PARENT]})
        elif entry["do"] == "metrics":
            prefix = "" if entry["run"] == PARENT else f"agent-{entry['run']}/"
            values = {prefix + name: value for name, value in entry["values"].items()}
            self._run().log({ROUND: entry["step"], **values})
        elif entry["do"] == "artifact" and (folder / entry["file"]).suffix == ".png":
            if (folder / entry["file"]).is_file():
                self._run().log({Path(entry["file"]).stem: wandb.Image(str(folder / entry["file"]))})
        elif entry["do"] == "finish" and entry["run"] == PARENT:
            self._run().summary["status"] = entry["status"]
            self._failed = entry["status"] != "FINISHED"

    def _run(self) -> wandb.Run:
        """Return the offline run, which a later process reopens by its id."""
        if self._open is None:
            self._folder.mkdir(parents=True, exist_ok=True)
            self._open = wandb.init(
                project=self._state["project"],
                name=self._state["name"],
                id=self._state["runs"][PARENT],
                dir=self._folder,
                resume="allow",
                mode="offline",
                reinit="create_new",
                settings=wandb.Settings(silent=True, console="off", x_disable_stats=True, disable_git=True),
            )
            self._open.define_metric("*", step_metric=ROUND)
        return self._open
