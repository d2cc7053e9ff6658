"""A run's spool as TensorBoard's event files: `tensorboard --logdir FOLDER` shows them.

The run and each of its agents have a folder of their own. Records written before a kill may be there twice,
at the same step and time, which TensorBoard draws as one point. Adapters stay in the run's folder.
"""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

from matplotlib.image import imread
from torch.utils.tensorboard.writer import SummaryWriter

from symphony_fl.storage.folders import safe_name
from symphony_fl.tracking.spool import PARENT, Entry


class TensorBoardStore:
    """Event files below a folder.

    Parameters
    ----------
    folder : the `--logdir` directory
    state : of the spool: `runs`, name -> folder below that one
    """

    def __init__(self, folder: Path, state: dict[str, Any]) -> None:
        self._folder = folder
        self._state = state
        self._writers: dict[str, SummaryWriter] = {}

    def reach(self, patience: int) -> None:
        """Do nothing; files need no connection."""

    def apply(self, entries: Sequence[Entry], folder: Path) -> None:
        """Write the records and flush them to disk."""
        for writer in filter(None, {self._write(entry, folder) for entry in entries}):
            writer.flush()

    def close(self) -> None:
        for writer in self._writers.values():
            writer.close()

    def _write(self, entry: Entry, folder: Path) -> SummaryWriter | None:
        """Write a record as text, scalars or a PNG image, and return the writer to flush; None for other records."""
        match entry["do"]:
            case "create":
                name = safe_name(entry["runs"][PARENT]["mlflow.runName"])
                self._state["runs"] = {
                    run: name if run == PARENT else f"{name}/agent-{run}" for run in entry["runs"]
                }
                writer = self._get_writer(PARENT)
                writer.add_text("recipe", _format_table(entry["params"]), 0)
                writer.add_text("run", _format_table(entry["runs"][PARENT]), 0)
            case "metrics":
                writer = self._get_writer(entry["run"])
                for name, value in entry["values"].items():
                    writer.add_scalar(name, value, entry["step"], walltime=entry["at"] / 1000)
            case "artifact" if entry["file"].endswith(".png") and (folder / entry["file"]).is_file():
                writer = self._get_writer(entry["run"])
                writer.add_image(Path(entry["file"]).stem, imread(folder / entry["file"]), dataformats="HWC")
            case "finish":
                writer = self._get_writer(entry["run"])
                writer.add_text("status", entry["status"], 0, walltime=entry["at"] / 1000)
            case _:
                return None
        return writer

    def _get_writer(self, run: str) -> SummaryWriter:
        """Return the writer for a run's name in the spool, creating it and its event file on first use."""
        if run not in self._writers:
            self._writers[run] = SummaryWriter(str(self._folder / self._state["runs"][run]))
        return self._writers[run]


def _format_table(values: dict[str, str]) -> str:
    """Format the values as a Markdown table, which TensorBoard renders."""
    rows = (f"| {key} | {str(value).replace('|', ' ')} |" for key, value in values.items())
    return "\n".join(("| key | value |", "|---|---|", *rows))
