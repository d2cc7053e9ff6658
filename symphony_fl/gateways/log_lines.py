"""Log sanitizing and rate limiting, so that callers can neither forge log lines nor flood the log."""

from __future__ import annotations

import logging

MOST = 10  # records per kind and time window
SECONDS = 60.0  # of that window
MOST_KINDS = 1000  # kinds tracked at once


class OwnLines(logging.Formatter):
    """Indents all lines of a record but the first, and replaces control characters."""

    def format(self, record: logging.LogRecord) -> str:
        first, *rest = super().format(record).splitlines() or [""]
        return _replace_unprintable("\n    ".join([first, *rest]))


class Seldom(logging.Filter):
    """Rate-limits records of each kind, so that rejected requests cannot fill the disk."""

    def __init__(self) -> None:
        super().__init__()
        self._passed: dict[tuple[str, str], tuple[float, int]] = {}  # kind -> (window start, count)

    def filter(self, record: logging.LogRecord) -> bool:
        """Pass at most `MOST` records per logger and message template in each window of `SECONDS`."""
        kind = record.name, str(record.msg)
        since, count = self._passed.get(kind, (record.created, 0))
        if record.created > since + SECONDS:
            since = record.created
            count = 0
        if len(self._passed) >= MOST_KINDS:
            self._passed.clear()
        self._passed[kind] = since, count + 1
        return count < MOST


def _replace_unprintable(text: str) -> str:
    """Replace every unprintable character except the newline with "?"."""
    return "".join(char if char.isprintable() or char == "\n" else "?" for char in text)


def install() -> None:
    """Log warnings and errors to stderr, sanitized and rate-limited, replacing all logging setup such as uvicorn's."""
    handler = logging.StreamHandler()
    handler.addFilter(Seldom())
    handler.setFormatter(OwnLines("%(asctime)s %(levelname)s %(name)s: %(message)s"))
    logging.basicConfig(handlers=[handler], level=logging.WARNING, force=True)
    # This logger would print a traceback for every client error.
    logging.getLogger("a2a.server.routes").setLevel(logging.CRITICAL)
