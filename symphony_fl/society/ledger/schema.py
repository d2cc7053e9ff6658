"""The schema of a ledger file, and a check that a file has exactly these tables.

log          one row per log: its size and tree, its signing key, and any proof of a fork
record       the logs' records
checkpoint   the authors' signatures
cosignature  each witness's newest signature
peer         each neighbour's last reported holdings
"""

from __future__ import annotations

import sqlite3
from contextlib import closing

FORMAT = 1  # PRAGMA user_version of the file

SCHEMA = f"""
CREATE TABLE log (
    name TEXT PRIMARY KEY, own INTEGER NOT NULL, size INTEGER NOT NULL, bytes INTEGER NOT NULL, nodes BLOB NOT NULL,
    signer TEXT NOT NULL, rotation INTEGER NOT NULL, fork BLOB);
CREATE TABLE record (
    log TEXT NOT NULL, place INTEGER NOT NULL, data BLOB NOT NULL, PRIMARY KEY (log, place)) WITHOUT ROWID;
CREATE TABLE checkpoint (
    log TEXT NOT NULL, size INTEGER NOT NULL, root BLOB NOT NULL, signature BLOB NOT NULL,
    PRIMARY KEY (log, size)) WITHOUT ROWID;
CREATE TABLE cosignature (
    log TEXT NOT NULL, witness TEXT NOT NULL, size INTEGER NOT NULL, root BLOB NOT NULL, time INTEGER NOT NULL,
    signature BLOB NOT NULL, PRIMARY KEY (log, witness)) WITHOUT ROWID;
CREATE TABLE peer (name TEXT PRIMARY KEY, holdings BLOB NOT NULL) WITHOUT ROWID;
PRAGMA user_version = {FORMAT};
"""


def has_schema(database: sqlite3.Connection) -> bool:
    """Return whether a database has exactly these tables. An untrusted file could hold endless views instead."""
    with closing(sqlite3.connect(":memory:")) as fresh:
        fresh.executescript(SCHEMA)
        return _list_objects(database) == _list_objects(fresh)


def _list_objects(database: sqlite3.Connection) -> list[tuple[str, str, str]]:
    """Return (type, name, SQL) of every table, index, view and trigger, sorted by name."""
    return database.execute("SELECT type, name, sql FROM sqlite_master ORDER BY name").fetchall()
