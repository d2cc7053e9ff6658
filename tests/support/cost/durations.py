"""The duration of each test file. Long files start first, so that no worker idles at the end."""

from __future__ import annotations

import json
from collections import defaultdict
from pathlib import Path

import pytest

RECORDED = Path(__file__).with_name("durations.json")
# Estimates per test, for files without a record.
SLOW_SECONDS = 15.0
FAST_SECONDS = 0.3


def get_file(node_id: str) -> str:
    return node_id.partition("::")[0]


def sort_longest_first(items: list[pytest.Item]) -> None:
    """Sort tests by the duration of their file, keeping their order within it."""
    seconds: dict[str, float] = defaultdict(float)
    for item in items:
        seconds[get_file(item.nodeid)] += SLOW_SECONDS if item.get_closest_marker("slow") else FAST_SECONDS
    seconds |= json.loads(RECORDED.read_text())
    items.sort(key=lambda item: -seconds[get_file(item.nodeid)])


class DurationRecorder:
    """A pytest plug-in that writes each file's seconds, with set-up and teardown, in the format of `RECORDED`."""

    def __init__(self, output: Path) -> None:
        self._output = output
        self._seconds: dict[str, float] = defaultdict(float)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        self._seconds[get_file(report.nodeid)] += report.duration

    def pytest_sessionfinish(self) -> None:
        rounded = {file: round(seconds, 1) for file, seconds in sorted(self._seconds.items())}
        self._output.parent.mkdir(parents=True, exist_ok=True)
        self._output.write_text(json.dumps(rounded, indent=2) + "\n")
