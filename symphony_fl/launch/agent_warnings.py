"""Warnings of simulated agents, marked so that the launcher prints them. Repetitions stay in the run's log."""

from __future__ import annotations

import logging
import re
from collections.abc import Iterator
from contextlib import contextmanager

from symphony_fl.errors import printable
from symphony_fl.launch.progress import MARK

MAX_SHOWN = 20  # per process
MAX_CHARACTERS = 400


class FirstWarnings(logging.Formatter):
    """Marks the first record of each text, whatever its numbers."""

    def __init__(self) -> None:
        super().__init__()
        self._shown: set[str] = set()

    def format(self, record: logging.LogRecord) -> str:
        if record.exc_info:  # the server reports the failure
            return super().format(record)
        text = printable(record.getMessage(), MAX_CHARACTERS)
        topic = re.sub(r"\b\d+\b", "", text)
        if topic in self._shown or len(self._shown) >= MAX_SHOWN:
            return text.replace(MARK, "")
        self._shown.add(topic)
        return f"{MARK}agent: {text}"


_formatter = FirstWarnings()


@contextmanager
def show_agent_warnings() -> Iterator[None]:
    """Write the block's warnings to standard error, which a simulation's launcher reads."""
    handler = logging.StreamHandler()
    handler.setLevel(logging.WARNING)
    handler.setFormatter(_formatter)
    logger = logging.getLogger("symphony_fl")
    logger.addHandler(handler)
    try:
        yield
    finally:
        logger.removeHandler(handler)
