"""The CPU time of a process with all its descendants. Nobody waits for Ray's workers, so `os.times` omits them."""

from __future__ import annotations

import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import Event, Thread

import psutil

from symphony_fl.storage.folders import write_atomically

INTERVAL = 2.0  # seconds; a process that ends loses at most this much per thread


class CpuMeter:
    """Sums the seconds that this process and its descendants use after the meter's creation, and `earlier` ones."""

    def __init__(self, earlier: float = 0.0) -> None:
        self._children: dict[psutil.Process, float] = {}
        self._start = self._read_total() - earlier

    def read_seconds(self) -> float:
        """Return the seconds so far. A descendant that has ended counts as it was last read."""
        return self._read_total() - self._start

    def _read_total(self) -> float:
        for child in psutil.Process().children(recursive=True):
            with suppress(psutil.Error):
                times = child.cpu_times()
                self._children[child] = times.user + times.system
        return time.process_time() + sum(self._children.values())


@contextmanager
def measure_cpu(file: Path) -> Iterator[CpuMeter]:
    """Yield a meter that a thread keeps up to date. Read it after the context.

    The `file` stores the seconds, so that the count continues after an interruption.
    """
    meter = CpuMeter(float(file.read_text()) if file.exists() else 0.0)
    ended = Event()

    def update() -> None:
        write_atomically(file, str(meter.read_seconds()).encode())

    def follow() -> None:
        while not ended.wait(INTERVAL):
            update()

    thread = Thread(target=follow, daemon=True)
    thread.start()
    try:
        yield meter
    finally:
        ended.set()
        thread.join()
        update()
