"""Temporary files for a peer's large values, so that they take no memory while the app trains."""

from __future__ import annotations

import itertools
import shutil
import weakref
from pathlib import Path

import numpy as np

from symphony_fl.exchange.replication.packets import Blob
from symphony_fl.storage.folders import made

MIN_BYTES = 1 << 20  # smaller values stay in memory
_names = itertools.count()


class _FileBlob:
    """Immutable bytes in a file, which is deleted with the object. Thread-safe."""

    def __init__(self, path: Path, data: memoryview) -> None:
        self.path = path
        self._size = data.nbytes
        weakref.finalize(self, path.unlink, missing_ok=True)
        path.write_bytes(data)

    def __len__(self) -> int:
        return self._size

    def __getitem__(self, part: slice) -> bytes:
        start, stop, _ = part.indices(self._size)
        with self.path.open("rb") as file:
            file.seek(start)
            return file.read(max(stop - start, 0))


class Scratch:
    """A folder of temporary files. Those of an earlier process are deleted."""

    def __init__(self, folder: Path) -> None:
        shutil.rmtree(folder, ignore_errors=True)
        self._folder = made(folder)

    def store(self, data: bytes | memoryview) -> Blob:
        """Return a copy of the data, in a file if it is large."""
        view = memoryview(data)
        return bytes(data) if view.nbytes < MIN_BYTES else _FileBlob(self._folder / str(next(_names)), view)


def read_vector(blob: Blob, dtype: str, count: int, offset: int = 0) -> np.ndarray:
    """Return a writable copy of the `count` values that start at byte `offset`."""
    if isinstance(blob, _FileBlob):
        return np.fromfile(blob.path, dtype, count, offset=offset)
    return np.frombuffer(blob[:], dtype, count, offset).copy()
