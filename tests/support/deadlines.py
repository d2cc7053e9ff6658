"""A bound on CPU time, which other load on the machine does not raise."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress

import psutil

MARGIN = 2.5  # for the grace period of a rejection and the start of a new worker


def read_cpu_seconds() -> float:
    """Return the CPU time of this process and its descendants, live or reaped."""
    total, this = 0.0, psutil.Process()
    for process in (this, *this.children(recursive=True)):
        with suppress(psutil.NoSuchProcess):
            total += sum(process.cpu_times()[:4])
    return total


@contextmanager
def in_time(seconds: float, margin: float = MARGIN) -> Iterator[None]:
    """Fail if the block and its workers compute for longer than `seconds + margin`."""
    start = read_cpu_seconds()
    yield
    assert read_cpu_seconds() - start < seconds + margin
