"""A device's state directories, one per run, with a limit on how many a server can create.

Every handshake creates a directory, so a server could otherwise fill the disk or use up every slot. At the limit,
directories without a finished round are evicted, oldest first. Only the owner deletes one with a finished round, so a
stranger's handshake never deletes an adapter.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from logging import INFO
from pathlib import Path

from flwr.common import log

from clients.home.founding import FOUNDING, HomeError, read_founding
from clients.home.home import GONE, Home
from clients.protocol.greeting import check_run_name
from symphony_fl.storage.folders import made

MAX_HOMES = 64  # stored runs per device; bounds the disk space that a server can use


def locate_node_home(node: Path, run: str) -> Home:
    """Return a run's state directory in the folder of a stock SuperNode.

    A run that is stored in the folder itself resumes in place.
    """
    if (node / FOUNDING).exists() and read_founding(node)["run"] == run:
        return Home(node)
    return Homes(made(node)).home_of(run)


class Homes:
    """A device's state directories by run name. The names come from the network and are untrusted.

    Parameters
    ----------
    device : the device's directory, which holds the key and pins for all runs
    """

    def __init__(self, device: Path) -> None:
        self.device = device
        self.folder = device / "homes"
        self._trained: set[str] = set()  # cache of directories with a finished round, which never lose it

    def home_of(self, run: str) -> Home:
        """Return a run's state directory, which is not created before its `make` is called.

        Raises
        ------
        MessageError
            The run name is invalid.
        """
        return Home(self.folder / check_run_name(run), self.device, room=self._free_slot)

    def _free_slot(self) -> None:
        """Delete the oldest state directories without a finished round until fewer than `MAX_HOMES` remain.

        Raises
        ------
        HomeError
            Every slot holds a trained run.
        """
        for remains in self.folder.glob(f"{GONE}*"):  # left by an interrupted deletion
            shutil.rmtree(remains, ignore_errors=True)
        homes = sorted(self._list_directories(), key=lambda path: path.lstat().st_mtime)
        surplus = len(homes) - MAX_HOMES + 1
        for path in homes:
            if surplus <= 0:
                return
            if path.name in self._trained or self._is_trained(path):
                self._trained.add(path.name)
            else:
                log(
                    INFO,
                    "deleting the state directory %s, which has no finished round, to make space for another run",
                    path.name,
                )
                Home(path, self.device).discard()
                surplus -= 1
        if surplus > 0:
            raise HomeError(
                f"{self.folder}: reached the limit of {MAX_HOMES} trained runs; "
                "delete the directories of finished runs",
                "run: this device has reached its limit of stored runs; its owner must remove some",
            )

    def _list_directories(self) -> Iterator[Path]:
        return self.folder.iterdir() if self.folder.is_dir() else iter(())

    def _is_trained(self, path: Path) -> bool:
        """Return whether a directory holds a finished round. An unreadable one counts as trained."""
        if not path.is_dir() or path.is_symlink():
            return True
        try:
            state = Home(path, self.device).load()
        except HomeError:
            return True
        return state is not None and state.round > 0
