"""Reading and exporting copies of logs, from a ledger on disk or an exported file.

The files are untrusted, and `audit.py` verifies their contents.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.identity.did_key import did_from_public_key, public_key_from_did
from symphony_fl.refusals import Refusal
from symphony_fl.society.ledger.checkpoints import Checkpoint, Cosignature
from symphony_fl.society.ledger.history import Fork
from symphony_fl.society.ledger.schema import FORMAT, has_schema
from symphony_fl.society.ledger.store import LedgerError
from symphony_fl.society.ledger.wire import (
    FILE_LIMIT,
    FILE_MARK,
    checked,
    checkpoint_fields,
    cosignature_fields,
    pack_fork,
    read_checkpoint,
    read_cosignature,
    unpack_fork,
)

LEDGER_FILE = "ledger.sqlite"
_VERSION = 1


@dataclass(frozen=True)
class Copy:
    """One log as stored in a file.

    Attributes
    ----------
    source : the file.
    log : did:key that names the log.
    own : whether the log's author keeps this copy; false in exported files, which could claim it.
    records : in order.
    missing : the index of the first gap in the records, if any.
    checkpoints : the shortest first.
    """

    source: str
    log: str
    own: bool
    records: tuple[bytes, ...]
    missing: int | None
    checkpoints: tuple[Checkpoint, ...]
    cosignatures: tuple[Cosignature, ...]
    fork: Fork | None


def read_copies(path: Path) -> list[Copy]:
    """Read the logs in a file, or in the ledger of an agent's state directory.

    Raises
    ------
    LedgerError
        The file is missing or is not a ledger.
    """
    file = path / LEDGER_FILE if path.is_dir() else path
    try:
        with file.open("rb") as stream:
            exported = stream.read(len(FILE_MARK)) == FILE_MARK
    except OSError as error:
        raise LedgerError(
            f"{file}: cannot read the ledger ({error.strerror}); a run only writes ledgers with ledger=true"
        ) from None
    try:
        return _read_export(file) if exported else _read_database(file)
    except (sqlite3.DatabaseError, Refusal, ValueError, TypeError) as error:
        raise LedgerError(f"{file}: is not a ledger, or cannot be read ({error})") from None


def export_copies(copies: Sequence[Copy]) -> bytes:
    """Serialize copies to a portable file for `read_copies`."""
    rows = [
        [
            public_key_from_did(copy.log),
            list(copy.records),
            copy.missing,
            [checkpoint_fields(one) for one in copy.checkpoints],
            [cosignature_fields(one) for one in copy.cosignatures],
            None if copy.fork is None else pack_fork(copy.fork),
        ]
        for copy in copies
    ]
    return FILE_MARK + pack([_VERSION, rows])


def _read_export(file: Path) -> list[Copy]:
    """Parse the unverified logs in an `export_copies` file. Raises ValueError if it is malformed or too large."""
    if file.stat().st_size > FILE_LIMIT:
        raise ValueError(f"more than {FILE_LIMIT} bytes")
    fields = unpack(file.read_bytes()[len(FILE_MARK) :], "exported ledger", _VERSION)
    return checked("exported ledger", lambda: [_read_row(str(file), row) for row in fields[1]])


def _read_row(source: str, row: Any) -> Copy:
    """Parse one exported log from the file `source`. It never counts as its author's own copy."""
    key, records, missing, checkpoints, cosignatures, fork = row
    log = did_from_public_key(key)
    if missing is not None and (type(missing) is not int or not 0 <= missing < len(records)):
        raise ValueError("missing: must be a record index")
    return Copy(
        source,
        log,
        False,
        tuple(map(_check_record, records)),
        missing,
        tuple(read_checkpoint(log, one) for one in checkpoints),
        tuple(map(read_cosignature, cosignatures)),
        None if fork is None else unpack_fork(fork),
    )


def _read_database(file: Path) -> list[Copy]:
    """Read a ledger without writing to it, since it may be in use or another agent's."""
    with closing(
        sqlite3.connect(f"{file.absolute().as_uri()}?mode=ro", uri=True, isolation_level=None)
    ) as database:
        database.execute("PRAGMA trusted_schema = OFF")
        version = database.execute("PRAGMA user_version").fetchone()[0]
        if version != FORMAT or not has_schema(database):
            raise ValueError(f"its format ({version}) or its tables do not match format {FORMAT}")
        database.execute("BEGIN")  # read one snapshot while the agent keeps writing
        logs = database.execute("SELECT name, own, fork FROM log ORDER BY own DESC, name").fetchall()
        return [_read_log(database, str(file), *row) for row in logs]


def _read_log(database: sqlite3.Connection, source: str, log: str, own: int, fork: bytes | None) -> Copy:
    """Read one log's records, checkpoints and cosignatures without verifying them, noting the first missing record.

    `source` is the database's path, and `log` the log's did:key. `own` is nonzero for the database owner's log.
    `fork` is the log's fork proof from `pack_fork`, or None.
    """
    public_key_from_did(log)
    records: list[bytes] = []
    missing = None
    for index, data in database.execute(
        "SELECT place, data FROM record WHERE log = ? ORDER BY place", (log,)
    ):
        if index != len(records) and missing is None:
            missing = len(records)
        records.append(_check_record(data))
    checkpoints = database.execute(
        "SELECT size, root, signature FROM checkpoint WHERE log = ? ORDER BY size", (log,)
    )
    cosignatures = database.execute(
        "SELECT witness, size, root, time, signature FROM cosignature WHERE log = ? ORDER BY witness", (log,)
    )
    key = public_key_from_did(log)
    seen = [read_cosignature([key, public_key_from_did(witness), *row]) for witness, *row in cosignatures]
    return Copy(
        source,
        log,
        bool(own),
        tuple(records),
        missing,
        tuple(read_checkpoint(log, row) for row in checkpoints),
        tuple(seen),
        None if fork is None else unpack_fork(fork),
    )


def _check_record(data: Any) -> bytes:
    """Return `data` if it is bytes, else raise ValueError. The record is not parsed."""
    if type(data) is not bytes:
        raise ValueError("a record is not bytes")
    return data
