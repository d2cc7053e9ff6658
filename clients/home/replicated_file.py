"""A file stored in two copies, so that the corruption of one loses nothing."""

from __future__ import annotations

import os
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from clients.home.state_file import DamagedError
from symphony_fl.storage.folders import write_all_atomically, write_atomically


@dataclass(frozen=True)
class Found[T]:
    """A loaded value, its source file, the other file's corruption ("" if none), and whether both are identical."""

    value: T
    source: Path
    damage: str
    same: bool = False


class ReplicatedFile[T]:
    """Two copies of one file.

    Parameters
    ----------
    main, copy : paths in one directory, replaced in this order
    read : parses one copy, and raises DamagedError if it is corrupt
    """

    def __init__(self, main: Path, copy: Path, read: Callable[[Path], T]) -> None:
        self.main = main
        self.copy = copy
        self._read = read

    def write(self, data: bytes) -> None:
        """Write `data` durably to both copies."""
        write_all_atomically([self.main, self.copy], data)

    def remove(self) -> None:
        """Delete both copies. This is not durable, so a file that reappears after a power cut must be harmless."""
        for path in (self.main, self.copy):
            path.unlink(missing_ok=True)

    def load(self) -> Found[T] | None:
        """Return the newest intact copy, or None if neither exists. Read-only.

        Raises
        ------
        DamagedError
            Neither copy is intact.
        """
        if not os.path.lexists(self.main) and not os.path.lexists(self.copy):
            return None
        try:
            value = self._read(self.main)
        except DamagedError as error:
            if not os.path.lexists(self.copy):
                raise
            try:
                return Found(self._read(self.copy), self.copy, str(error))
            except DamagedError as worse:
                raise DamagedError(f"{error}; {worse}") from None
        if self._are_identical():
            return Found(value, self.main, "", same=True)
        try:
            # A copy that is one write behind is normal after a kill, but a corrupt one should be reported.
            if os.path.lexists(self.copy):
                self._read(self.copy)
        except DamagedError as error:
            return Found(value, self.main, str(error))
        return Found(value, self.main, "")

    def open(self) -> Found[T] | None:
        """Load the newest intact copy as `load` does, and overwrite the other with it if they differ."""
        loaded = self.load()
        if loaded is not None and not loaded.same:
            other = self.copy if loaded.source == self.main else self.main
            if other.is_dir():
                raise DamagedError(f"{other}: is a folder; remove it")
            write_atomically(other, loaded.source.read_bytes())
        return loaded

    def _are_identical(self) -> bool:
        return self.copy.is_file() and self.main.read_bytes() == self.copy.read_bytes()
