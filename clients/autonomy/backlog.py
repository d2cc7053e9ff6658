"""Reports that wait on the device until the server confirms them."""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from clients.home.founding import HomeError
from clients.protocol.autonomy import MAX_REPORTS_BYTES, number_report

VERSION = 1
_SCHEMA = f"""
    BEGIN;
    CREATE TABLE reports (sequence INTEGER PRIMARY KEY, body TEXT NOT NULL);
    CREATE TABLE totals (newest INTEGER NOT NULL, dropped INTEGER NOT NULL);
    INSERT INTO totals VALUES (0, 0);
    PRAGMA user_version = {VERSION};
    COMMIT;
"""


class Backlog:
    """A durable queue of at most `capacity` reports, which drops the oldest when full. Thread-safe."""

    def __init__(self, path: Path, capacity: int) -> None:
        self._path = path
        self._capacity = capacity
        with self._transact() as database:
            (version,) = database.execute("PRAGMA user_version").fetchone()
            if version > VERSION:
                raise HomeError(
                    f"{path}: has format {version}, but this release reads {VERSION}; upgrade symphony-fl"
                )
            if not version:
                database.executescript(_SCHEMA)
            (self._newest,) = database.execute("SELECT newest FROM totals").fetchone()

    def is_new(self, kind: str, round: int) -> bool:
        """Return whether neither this report nor a later one was ever added."""
        return bool(number_report(kind, round) > self._newest)

    def add(self, kind: str, round: int, details: dict[str, Any]) -> None:
        """Append a "train" or "evaluate" report, unless it or a later one was added. Drop the oldest when full."""
        if not self.is_new(kind, round):
            return
        sequence = number_report(kind, round)
        body = json.dumps({"kind": kind, "round": round, **details})
        with self._transact() as database:
            database.execute("INSERT INTO reports VALUES (?, ?)", (sequence, body))
            dropped = database.execute(
                "DELETE FROM reports WHERE sequence <= "
                "(SELECT sequence FROM reports ORDER BY sequence DESC LIMIT 1 OFFSET ?)",
                (self._capacity,),
            ).rowcount
            database.execute("UPDATE totals SET newest = ?, dropped = dropped + ?", (sequence, dropped))
        self._newest = sequence

    def collect(self, confirmed: int) -> list[str]:
        """Delete the reports up to sequence number `confirmed`, and return the next batch as JSON texts."""
        batch: list[str] = []
        size = 0
        with self._transact() as database:
            database.execute("DELETE FROM reports WHERE sequence <= ?", (confirmed,))
            for (body,) in database.execute("SELECT body FROM reports ORDER BY sequence"):
                size += len(body)
                if batch and size > MAX_REPORTS_BYTES:
                    break
                batch.append(body)
        return batch

    def count(self) -> tuple[int, int]:
        """Return the numbers of waiting and of dropped reports."""
        with self._transact() as database:
            waiting, dropped = database.execute(
                "SELECT (SELECT count(*) FROM reports), dropped FROM totals"
            ).fetchone()
        return waiting, dropped

    @contextmanager
    def _transact(self) -> Iterator[sqlite3.Connection]:
        """Yield a new connection whose transaction commits on success and rolls back on error."""
        with closing(sqlite3.connect(self._path, timeout=60)) as database, database:
            yield database
