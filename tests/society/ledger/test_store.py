"""A ledger on disk survives kills, appends idempotently, and supports key rotation."""

from __future__ import annotations

import os
import signal
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from symphony_fl import refusals
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.identity.rotation import seal_rotation
from symphony_fl.society.ledger.audit import audit
from symphony_fl.society.ledger.checkpoints import sign_checkpoint
from symphony_fl.society.ledger.copies import read_copies
from symphony_fl.society.ledger.records import RoleRecord, encode
from symphony_fl.society.ledger.store import Ledger, LedgerError
from symphony_fl.society.refusals import WrongHistory

KEYS = [bytes([number + 1]) * 32 for number in range(3)]
DIDS = [did_from_public_key(public_key_of(key)) for key in KEYS]
ROOT = Path(__file__).parents[3]

APPENDING = """
import sys
from pathlib import Path
from symphony_fl.society.ledger.store import Ledger
ledger = Ledger(Path(sys.argv[1]), bytes([1]) * 32)
for number in range(10**6):
    print(ledger.append([b"record %d" % number]).size, flush=True)
"""


def test_a_kill_loses_nothing_that_was_acknowledged(tmp_path: Path) -> None:
    """The log resumes where it was after three kills in the middle of appending."""
    acknowledged = 0
    for _ in range(3):
        command = [sys.executable, "-c", APPENDING, str(tmp_path / "ledger.sqlite")]
        with subprocess.Popen(command, stdout=subprocess.PIPE, cwd=ROOT, text=True) as process:
            assert process.stdout is not None
            for _ in range(20):
                acknowledged = int(process.stdout.readline())
            os.kill(process.pid, signal.SIGKILL)
            acknowledged = int([acknowledged, *process.stdout.read().split()][-1])
        ledger = Ledger(tmp_path / "ledger.sqlite", KEYS[0])
        assert ledger.history(DIDS[0]).size in (
            acknowledged,
            acknowledged + 1,
        )  # one may be on disk and not told yet
        ledger.close()
        (copy,) = read_copies(tmp_path / "ledger.sqlite")
        assert audit(copy).findings == ()


def test_a_record_is_added_once(tmp_path: Path) -> None:
    ledger = Ledger(tmp_path / "ledger.sqlite", KEYS[0])
    ledger.append([b"first"])
    for _ in range(2):
        ledger.append_once(b"second", 1)
    assert ledger.records(DIDS[0]) == [b"first", b"second"]
    ledger.append_once(b"second", 2)  # made later: another one
    assert ledger.history(DIDS[0]).size == 3
    with pytest.raises(LedgerError, match="3 records, expected at least 4"):
        ledger.append_once(b"third", 4)


def test_the_log_continues_under_a_new_key(tmp_path: Path) -> None:
    path = tmp_path / "ledger.sqlite"
    first = Ledger(path, KEYS[0])
    first.append([b"by the first key"])
    first.close()
    with pytest.raises(LedgerError, match="this agent's key is"):
        Ledger(path, KEYS[1])
    rotations = seal_rotation(KEYS[0], KEYS[1], 1) + seal_rotation(KEYS[1], KEYS[2], 2)
    second = Ledger(path, KEYS[2], rotations)
    checkpoint = second.append([b"by the third"])
    assert (second.log, checkpoint.size, second.signers(DIDS[0])) == (DIDS[0], 4, set(DIDS))
    (copy,) = read_copies(path)
    assert audit(copy).findings == () and audit(copy).signers == set(DIDS)
    copied = Ledger(tmp_path / "copy.sqlite", bytes([9]) * 32)
    assert copied.extend(0, second.records(DIDS[0]), checkpoint) == 4
    with pytest.raises(refusals.BadSignature):  # the old key has no say any more
        copied.extend(4, [b"x"], _signed(second, [b"x"], KEYS[0]))
    assert copied.extend(4, [b"x"], _signed(second, [b"x"], KEYS[2])) == 1


def _signed(ledger: Ledger, more: list[bytes], key: bytes):  # type: ignore[no-untyped-def]
    history = ledger.history(ledger.log)
    for data in more:
        history.append(data)
    return sign_checkpoint(key, ledger.log, history.size, history.tree.root)


def test_a_copy_accepts_only_records_that_its_author_signed(tmp_path: Path) -> None:
    mine, theirs = Ledger(tmp_path / "a", KEYS[0]), Ledger(tmp_path / "b", KEYS[1])
    records = [encode(RoleRecord(DIDS[2], "compute", granted)) for granted in (True, False, True)]
    checkpoint = theirs.append(records)
    for start, changed in ((0, [records[0]] * 3), (0, records[:2]), (1, records[1:])):
        with pytest.raises(WrongHistory):
            mine.extend(start, changed, checkpoint)
    with pytest.raises(refusals.BadSignature):
        mine.extend(0, records, sign_checkpoint(KEYS[2], DIDS[1], 3, checkpoint.root))
    assert mine.logs() == [DIDS[0]]
    assert [mine.extend(0, records, checkpoint) for _ in range(2)] == [3, 0]
    assert mine.records(DIDS[1]) == records


def test_another_schema_is_rejected(tmp_path: Path) -> None:
    """A view in place of a table could run forever."""
    path = tmp_path / "ledger.sqlite"
    Ledger(path, KEYS[0]).close()
    endless = "WITH RECURSIVE n (i) AS (SELECT 0 UNION ALL SELECT i + 1 FROM n) SELECT '', i, x'00' FROM n"
    with closing(sqlite3.connect(path)) as database:
        database.executescript(f"DROP TABLE record; CREATE VIEW record (log, place, data) AS {endless};")
    with pytest.raises(LedgerError, match="its tables do not match"):
        read_copies(path)
    with pytest.raises(LedgerError, match="not a ledger of format"):
        Ledger(path, KEYS[0])


@pytest.mark.parametrize("content", [b"no database at all, but long enough to be one" * 99, b""])
def test_other_files_are_rejected_by_name(tmp_path: Path, content: bytes) -> None:
    path = tmp_path / "ledger.sqlite"
    path.write_bytes(content)
    with pytest.raises(LedgerError, match="ledger"):
        read_copies(path)
    if content:
        with pytest.raises(LedgerError, match="cannot be opened"):
            Ledger(path, KEYS[0])
