"""The finished predictions of a table, persisted so that an interrupted job can continue.

`OUTPUT.progress` is JSON Lines: the job's fingerprint, then one prediction per row in the order of the input.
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
        start = end = stream.tell()
        with suppress(
            ValueError, TypeError
        ):  # a crash leaves an incomplete line, whose row is answered again
            for _ in self.read():
                self.rows = self.rows + 1
                end = stream.tell()
        stream.truncate(end)
        stream.seek(start)

    def read(self) -> Iterator[Prediction]:
        """Yield the predictions that have not been read yet."""
        while (line := self._stream.readline()).endswith(b"\n"):
            yield Prediction(**json.loads(line))

    def append(self, predictions: Iterable[Prediction]) -> None:
        """Persist the next rows' predictions."""
        lines = [_encode_line(vars(prediction)) for prediction in predictions]
        self.rows += len(lines)
        self._stream.write(b"".join(lines))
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
            if is_complete or not journal.rows:
                file.unlink(missing_ok=True)


def _encode_line(values: Mapping[str, Any]) -> bytes:
    """Return one line of JSON."""
    return json.dumps(values, default=bytes.hex).encode() + b"\n"


def _list_changes(header: bytes, fingerprint: Mapping[str, Any]) -> str:
    """Name the parts of a fingerprint that differ from a stored one."""
    try:
        stored = json.loads(header)
        return " and ".join(name for name, value in fingerprint.items() if stored[name] != value) or "format"
    except (ValueError, TypeError, KeyError):
        return "format"
