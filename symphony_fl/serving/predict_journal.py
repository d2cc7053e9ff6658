"""The finished predictions of a table, persisted so that an interrupted job can continue.

`OUTPUT.progress` is JSON Lines: the job's fingerprint, then one prediction per row in the order of the input.
A line with a text announces a tool call that may write. If no prediction follows it, that row is not answered again.
"""

from __future__ import annotations

import fcntl
import json
import os
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, Any

from symphony_fl.data.errors import DataError
from symphony_fl.serving.answer_reader import Prediction
from symphony_fl.storage.folders import private_opener


class Journal:
    """An open journal of `rows` predictions, which must all be read before more are appended."""

    def __init__(self, stream: IO[bytes]) -> None:
        self._stream = stream
        self.rows = 0
        self.has_effects = False
        start = end = stream.tell()
        begun: list[str] = []
        with suppress(ValueError, TypeError):  # a crash leaves an incomplete line
            for entry in self._read_entries():
                begun = [*begun, entry] if isinstance(entry, str) else []
                self.rows += not begun
                end = stream.tell()
        stream.truncate(end)
        if begun:
            problem = f"it was interrupted, and is not repeated; check the effect of {'; '.join(begun)}"
            self.append([Prediction("", None, problem)])
        stream.seek(start)

    def _read_entries(self) -> Iterator[Prediction | str]:
        while (line := self._stream.readline()).endswith(b"\n"):
            entry = json.loads(line)
            yield entry if isinstance(entry, str) else Prediction(**entry)

    def read(self) -> Iterator[Prediction]:
        """Yield the predictions that have not been read yet."""
        return (entry for entry in self._read_entries() if isinstance(entry, Prediction))

    def announce(self, call: str) -> None:
        """Persist that the next row is about to make a call that may write."""
        self.has_effects = True
        self._write(_encode_line(call))

    def append(self, predictions: Iterable[Prediction]) -> None:
        """Persist the next rows' predictions."""
        lines = [_encode_line(vars(prediction)) for prediction in predictions]
        self.rows += len(lines)
        self._write(b"".join(lines))

    def _write(self, lines: bytes) -> None:
        self._stream.write(lines)
        self._stream.flush()
        os.fsync(self._stream.fileno())


def name_journal(output: Path) -> Path:
    """Return the path of an output file's journal."""
    return output.with_name(f"{output.name}.progress")


@contextmanager
def open_journal(output: Path, fingerprint: Mapping[str, Any], *, overwrite: bool) -> Iterator[Journal]:
    """Lock and yield the journal of `output`. It is deleted if the block succeeds or persists nothing.

    Raises
    ------
    DataError
        Another process holds it, or it has another `fingerprint` and `overwrite` is not set.
    """
    file = name_journal(output)
    header = _encode_line(fingerprint)
    with open(file, "a+b", opener=private_opener) as stream:
        try:
            fcntl.flock(stream, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise DataError(
                f"{output}: another process is writing it; wait, or choose another file"
            ) from None
        stream.seek(0)
        if (stored := stream.readline()) != header:
            if not (overwrite or header.startswith(stored)):
                raise DataError(
                    f"{file}: holds an interrupted job that differs in its {_list_changes(stored, fingerprint)}; "
                    "repeat that job to continue it, or add --overwrite to start again"
                )
            stream.seek(0)
            stream.truncate()
            stream.write(header)
        journal = Journal(stream)
        is_complete = False
        try:
            yield journal
            is_complete = True
        finally:
            if is_complete or not (journal.rows or journal.has_effects):
                file.unlink(missing_ok=True)


def _encode_line(values: Mapping[str, Any] | str) -> bytes:
    """Return one line of JSON."""
    return json.dumps(values, default=bytes.hex).encode() + b"\n"


def _list_changes(header: bytes, fingerprint: Mapping[str, Any]) -> str:
    """Name the parts of a fingerprint that differ from a stored one."""
    try:
        stored = json.loads(header)
        return " and ".join(name for name, value in fingerprint.items() if stored[name] != value) or "format"
    except ValueError, TypeError, KeyError:
        return "format"
