"""A run as one device stores it: the recipe and this device's adapter."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

from symphony_fl.build.cohorts import restore_cohort
from symphony_fl.build.components import install_sources
from symphony_fl.build.local_data import set_bindings
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import recipe_from_json
from symphony_fl.config.resources import read_resources
from symphony_fl.edge.bindings import read_bindings
from symphony_fl.edge.control import SELF_PLAY
from symphony_fl.learning.saved_adapter import CONFIG
from symphony_fl.serving.finished_run import ADAPTER, FinishedRun, RunAgent
from symphony_fl.storage.best_adapter import report_initial_adapters
from symphony_fl.storage.folders import FolderError


class DeviceRun(FinishedRun):
    """A run whose only agent is this device, as of its last evaluation. The device need not be up.

    The agent has no number, identity or scores here: the server records those.

    Parameters
    ----------
    device : the device's folder.
    name : the run's name; empty for the run that was evaluated last, "self-play" for the latest training between runs.

    Raises
    ------
    FolderError
        The device has no adapter of such a run.
    """

    def __init__(self, device: Path, name: str = "") -> None:
        runs = _list_exports(device / "homes")
        continued = _list_exports(device / SELF_PLAY)
        folders = {SELF_PLAY: continued[-1]} if continued else {}
        folders |= {folder.name: folder for folder in [*continued, *runs]}
        if not folders:
            raise FolderError(
                f"--device {device}: holds no adapter; take part in a run with `symphony up` first"
            )
        if name and name not in folders:
            raise FolderError(f"--run {name}: this device has adapters of {', '.join(folders)}")
        self.folder = folders[name] if name else (runs or continued)[-1]
        self.is_self_play = self.folder in continued
        self.recipe = _read_recipe(self.folder)
        self.rounds = None
        self.agents = (RunAgent(0, "", self.folder, {}),)
        self.resources = replace(read_resources(device), at_once=1)
        set_bindings(read_bindings(device))
        install_sources(self.recipe)
        report_initial_adapters(self.folder, {0: self.folder})


def read_device_recipe(device: Path, run: str) -> Recipe:
    """Return the recipe that a device accepted for a run. Raises FolderError if its file is corrupt."""
    return _read_recipe(device / "homes" / run)


def _list_exports(parent: Path) -> list[Path]:
    """Return the state directories that hold an exported adapter, oldest first."""
    configs = sorted(parent.glob(f"[!.]*/{ADAPTER}/{CONFIG}"), key=lambda file: file.stat().st_mtime)
    return [file.parents[1] for file in configs]


def _read_recipe(folder: Path) -> Recipe:
    """Load the recipe stored in an agent's state directory. Raises FolderError if its file is corrupt."""
    file = folder / "founding.json"
    try:
        text = json.loads(file.read_text(encoding="utf-8"))["recipe_json"]
    except ValueError, KeyError, TypeError:
        raise FolderError(f"{file}: holds no recipe; restore it from a backup") from None
    return restore_cohort(recipe_from_json(text), folder)
