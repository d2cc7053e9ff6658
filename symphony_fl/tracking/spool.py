"""A run's tracking records, stored on disk until the tracking server has them.

An append-only file holds one JSON line per record, in chronological order, and a second file counts the
delivered ones. A record is written before its delivery and counted after it. A kill in between delivers it
twice, so every delivery must be idempotent (`tracker.py`).
"""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, BinaryIO

from symphony_fl.storage.folders import private_opener, write_atomically
from symphony_fl.storage.versions import add_version, check_file_version, check_version

ENTRIES = "tracking.jsonl"
STATE = "tracking.json"
MAX_PARAM = 500  # characters every MLflow store accepts
PARENT = "parent"  # the parent run's name in records; agents' runs use their numbers
KILLED = "KILLED"  # MLflow's word for a run that was stopped from outside

# Prefixes of the lines that open runs, close one, and end the whole run.
OPENS = (b'{"do":"create"', b'{"do":"resume"')
CLOSES = b'{"do":"finish"'
LAST = b'{"do":"finish","run":"parent"'

Entry = dict[str, Any]


def endings(runs: Iterable[str], status: str, at: int) -> Iterator[Entry]:
    """Yield the records that close these runs. `status` is MLflow's, and `at` is in milliseconds."""
    for name in runs:
        yield {"do": "finish", "run": name, "status": status, "at": at}


def read_parent_id(folder: Path) -> str:
    """Return the store's id of a folder's run. Raises StoreAway if it was never delivered."""
    try:
        return str(json.loads((folder / STATE).read_bytes())["state"]["runs"][PARENT])
    except OSError, ValueError, KeyError:
        raise StoreAway(f"{folder.name} has not reached the store") from None


def read_ending(folder: Path) -> Entry | None:
    """Return the record that last closed the parent run in this folder's spool, or None."""
    if not (folder / ENTRIES).exists():
        return None
    with (folder / ENTRIES).open("rb") as file:
        lines = [line for line in file if line.startswith(LAST) and line.endswith(b"\n")]
    return dict(json.loads(lines[-1])) if lines else None


def open_runs(folder: Path) -> list[str]:
    """Return the names of the runs that were started or resumed and have not ended, the parent last.

    `folder` is that of a run, with a spool.
    """
    names: dict[str, None] = {}
    with (folder / ENTRIES).open("rb") as file:
        if _read_last_line(file).startswith(LAST):
            return []
        for line in file:
            if not line.endswith(b"\n"):  # cut short by a kill
                break
            if line.startswith(OPENS):
                names |= dict.fromkeys(json.loads(line)["runs"])
            elif line.startswith(CLOSES):
                names.pop(json.loads(line).get("run"), None)
    return sorted(names, key=lambda name: (name == PARENT, name))


def _read_last_line(file: BinaryIO) -> bytes:
    """Return a file's last line, if it is short, and rewind the file."""
    size = file.seek(0, os.SEEK_END)
    file.seek(max(0, size - 1000))
    end = file.read()
    file.seek(0)
    return end[end.rfind(b"\n", 0, -1) + 1 :]


class StoreAway(ConnectionError):
    """The tracking store cannot be reached, or cannot take anything now."""


class SpoolError(ValueError):
    """A corrupt spool. The message names the file and the problem."""


class Spool:
    """The tracking records of one run, for one process at a time. One thread may append while another delivers.

    Parameters
    ----------
    folder : the run directory
    state : name of the file that counts deliveries; each destination store has its own

    Attributes
    ----------
    count : total number of records
    state : the store's JSON state, which is saved with the count to survive a restart
    """

    def __init__(self, folder: Path, state: str = STATE) -> None:
        check_file_version(folder / STATE)
        self.path = folder / ENTRIES
        self._state_path = folder / state
        self._delivered = 0
        self.state: dict[str, Any] = {}
        if self._state_path.exists():
            self._read_state()
        self.count, self._next = self._repair()
        if self._delivered > self.count:
            raise SpoolError(
                f"{self._state_path}: counts {self._delivered} delivered records, but {self.path} has only "
                f"{self.count}"
            )
        self._file = open(self.path, "ab", opener=private_opener)

    def append(self, entry: Entry) -> None:
        """Append a record. It survives a power cut after `sync`."""
        self._file.write(json.dumps(entry, separators=(",", ":")).encode() + b"\n")
        self._file.flush()
        self.count += 1

    def sync(self) -> None:
        """Make the appended records survive a power cut."""
        os.fsync(self._file.fileno())

    @property
    def pending(self) -> int:
        """The number of undelivered records."""
        return self.count - self._delivered

    def waiting(self) -> Iterator[tuple[Entry, int]]:
        """Yield the undelivered records in order, each with the size to pass to `delivered`."""
        with self.path.open("rb") as file:
            file.seek(self._next)
            while (line := file.readline()).endswith(b"\n"):  # the last line may be incomplete
                yield json.loads(line), len(line)

    def delivered(self, size: int) -> None:
        """Mark the first pending record, of `size` bytes, as delivered. This is persisted only by `save`."""
        self._delivered += 1
        self._next += size

    def save(self) -> None:
        """Persist the number of delivered records and the store's `state` atomically."""
        values = add_version({"delivered": self._delivered, "state": self.state}, STATE)
        write_atomically(self._state_path, json.dumps(values).encode())

    def close(self) -> None:
        """Sync the records to disk and close the file. The delivery state is persisted only by `save`."""
        self.sync()
        self._file.close()

    def _read_state(self) -> None:
        """Load the number of delivered records and the store's state. Raises SpoolError if the file is corrupt."""
        try:
            values = json.loads(self._state_path.read_text(encoding="utf-8"))
            check_version(values, self._state_path, STATE)
            self._delivered, self.state = int(values["delivered"]), dict(values["state"])
        except ValueError, KeyError, TypeError:
            raise SpoolError(
                f"{self._state_path}: corrupt; must contain a delivered count and a state"
            ) from None
        if self._delivered < 0:
            raise SpoolError(f"{self._state_path}: delivered = {self._delivered}, must be at least 0")

    def _repair(self) -> tuple[int, int]:
        """Drop a last line truncated by a kill, and return (record count, byte offset of the first undelivered one).

        Raises SpoolError if any other line is not a JSON object.
        """
        if not self.path.exists():
            return 0, 0
        data = self.path.read_bytes()
        whole = data[: data.rfind(b"\n") + 1]
        lines = whole.splitlines(keepends=True)
        for line_number, line in enumerate(lines, start=1):
            try:
                is_valid = isinstance(json.loads(line), dict)
            except ValueError:
                is_valid = False
            if not is_valid:
                raise SpoolError(f"{self.path}, line {line_number}: {line[:80]!r}, must be a JSON object")
        if whole != data:
            with self.path.open("r+b") as file:
                file.truncate(len(whole))
        return len(lines), sum(map(len, lines[: self._delivered]))


def format_param(value: object) -> str:
    """Return a value as text of at most `MAX_PARAM` characters.

    A truncated one ends with a hash, so that comparisons still distinguish runs.
    """
    text = str(value)
    if len(text) <= MAX_PARAM:
        return text
    suffix = f"... #{hashlib.sha256(text.encode()).hexdigest()[:16]}"
    return text[: MAX_PARAM - len(suffix)] + suffix
