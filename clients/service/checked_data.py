"""Validation of the owner's data files when they change during a run.

A run reads a copy of each file, in `DEVICE/data`. A changed file replaces its copy only if it passes the checks of a
run's start, so a bad or half-written file never reaches a round, also after a restart. Folders, databases and files
above `MAX_COPY_BYTES` are read in place.
"""

from __future__ import annotations

import hashlib
import shutil
from dataclasses import replace
from logging import getLogger
from pathlib import Path

from symphony_fl.build.checks import check_recipe
from symphony_fl.build.components import install_sources
from symphony_fl.build.local_data import set_bindings
from symphony_fl.build.preflight import preflight
from symphony_fl.build.sources import (
    get_source,
)
from symphony_fl.config.bindings import Bindings
from symphony_fl.config.options import Recipe
from symphony_fl.edge.problems import DISK, classify_failure
from symphony_fl.learning.skills.datasets.row_sets import read_stamp
from symphony_fl.storage.folders import made, write_atomically

FOLDER = "data"
MAX_COPY_BYTES = 1 << 30
SPARE_BYTES = 1 << 20  # left free by a copy
_KINDS = ("data", "test", "unlabelled")
_CURRENT = "current"  # in a binding's folder: the name of the subfolder with the validated copy

Key = tuple[str, str]  # the kind of binding, and the skill's name
logger = getLogger("flwr")


class CheckedData:
    """The copies of one device's files, for the run that it is in.

    Attributes
    ----------
    invalid : the bindings whose changed file is not used
    lacks_space : whether a copy waits for space on the disk
    """

    def __init__(self, device: Path, bindings: Bindings) -> None:
        self._folder = device / FOLDER
        self._bindings = bindings
        self._run = ""
        self._copies: dict[Key, Path] = {}
        self._checked: dict[Key, str] = {}  # the version of each file that was last examined
        self.invalid: set[Key] = set()
        self.lacks_space = False

    def select(self, run: str) -> None:
        """Point this process's data bindings at the run's validated copies, or the owner's files where it has none."""
        if run == self._run or not self._list_files():
            return
        self._run = run
        self._copies = {}
        self._checked = {}
        self.invalid = set()
        for key, file in self._list_files().items():
            if (marker := self._locate(key, file) / _CURRENT).is_file():
                copy = marker.with_name(marker.read_text()) / file.name
                if copy.is_file():
                    self._copies[key] = copy
                    self._checked[key] = copy.parent.name
        self._bind(self._copies)

    def refresh(self, recipe: Recipe) -> None:
        """Copy and validate the owner's changed data files, switch to those that pass, and delete old copies."""
        self.lacks_space = False
        tables = {rows.name for rows in recipe.tasks.rows if not get_source(rows).is_generated}
        files = {key: file for key, file in self._list_files().items() if key[1] in tables}
        for key, file in files.items():
            version = hashlib.sha256(repr(read_stamp(str(file))).encode()).hexdigest()[:12]
            if (
                version == self._checked.get(key)
                or file.is_dir()
                or not (file.exists() or key in self._copies)
            ):
                continue
            if self._replace_copy(recipe, key, file, self._locate(key, file) / version / file.name):
                self._checked[key] = version
            in_use = {self._locate(*entry) for entry in files.items()}
            for stale in (*set(self._folder.glob("*")) - in_use, *self._locate(key, file).glob("*/")):
                if stale not in (copy.parent for copy in self._copies.values()):
                    shutil.rmtree(stale, ignore_errors=True)

    def _replace_copy(self, recipe: Recipe, key: Key, file: Path, copy: Path) -> bool:
        """Copy `file` to `copy`, and switch to it if it passes the run's checks; otherwise the last good one stays.

        Return False only if the disk lacks the space, so that it is examined again. A file above `MAX_COPY_BYTES` is
        read in place, unchecked.
        """

        def report(line: str) -> None:
            logger.info("%s", line.replace(str(copy), str(file)))

        is_change = key in self._copies
        try:
            if file.stat().st_size > MAX_COPY_BYTES:
                copy.parents[1].joinpath(_CURRENT).unlink(missing_ok=True)
                self._copies.pop(key, None)
                self.invalid.discard(key)
                return True
            if shutil.disk_usage(self._folder.parent).free < file.stat().st_size + SPARE_BYTES:
                self.lacks_space = True
                return False
            shutil.copyfile(
                file, made(made(made(self._folder) / copy.parents[1].name) / copy.parent.name) / file.name
            )
            self._bind(self._copies | {key: copy})
            preflight(check_recipe(recipe), report if is_change else lambda line: None, local=True)
            write_atomically(copy.parents[1] / _CURRENT, copy.parent.name.encode())
        except Exception as error:  # whatever fails here would fail the rounds
            if classify_failure(error) == DISK:
                self.lacks_space = True
                return False
            if is_change:
                self.invalid.add(key)
                problem = str(error).replace(str(copy), str(file))
                logger.warning("%s changed, but the last good rows stay in use: %s", file, problem)
        else:
            self._copies[key] = copy
            self.invalid.discard(key)
            if is_change:
                logger.info("%s changed; its rows are used from the next round on", file)
        finally:
            self._bind(self._copies)
            if key in self._copies:
                install_sources(recipe)
        return True

    def _list_files(self) -> dict[Key, Path]:
        """Return the owner's data files by (kind of binding, skill name)."""
        return {
            (kind, name): Path(path)
            for kind in _KINDS
            for name, path in getattr(self._bindings, kind).items()
        }

    def _locate(self, key: Key, file: Path) -> Path:
        """Return the folder for the current run's copies of a file."""
        return self._folder / hashlib.sha256(repr((self._run, key, str(file))).encode()).hexdigest()[:12]

    def _bind(self, copies: dict[Key, Path]) -> None:
        """Set this process's data bindings to the owner's, with `copies` in place of their originals."""
        paths = {kind: dict(getattr(self._bindings, kind)) for kind in _KINDS}
        for (kind, name), copy in copies.items():
            paths[kind][name] = str(copy)
        set_bindings(replace(self._bindings, **paths))
