"""Persistent counters of the run messages that a device rejected, by reason."""

from __future__ import annotations

import json
from logging import getLogger
from pathlib import Path

from symphony_fl.storage.folders import write_atomically

FILE = "refused_runs.json"
MOST = (1 << 53) - 1  # a counter stays an exact JSON number
LOG = getLogger("symphony_fl.edge")


def read_refused_runs(device: Path) -> dict[str, int]:
    """Return the number of run messages that a device has rejected, by reason; empty without a valid file."""
    try:
        values = json.loads((device / FILE).read_text(encoding="utf-8"))
    except OSError, ValueError:
        return {}
    if not isinstance(values, dict):
        return {}
    return {name: value for name, value in values.items() if isinstance(value, int)}


def count_refused_run(device: Path, name: str) -> None:
    """Add one to a device's stored count of run messages rejected for the reason `name`.

    A write error is only logged, so that the rejection still takes effect.
    """
    counts = read_refused_runs(device)
    counts[name] = min(counts.get(name, 0) + 1, MOST)
    try:
        write_atomically(device / FILE, json.dumps(counts).encode(), mode=0o600)
    except OSError as error:
        LOG.warning("%s: cannot record the rejected run: %s", device / FILE, error.strerror)
