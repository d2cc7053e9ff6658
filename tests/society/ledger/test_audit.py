"""Audits detect every corruption offline and name its log: one test per kind, and a property test for all."""

from __future__ import annotations

import sqlite3
from collections import Counter
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.society.ledger.audit import Finding, audit, compare
from symphony_fl.society.ledger.checkpoints import Checkpoint, cosign, sign_checkpoint
from symphony_fl.society.ledger.copies import Copy, export_copies, read_copies
from symphony_fl.society.ledger.history import History
from symphony_fl.society.ledger.store import Ledger, LedgerError

KEY, WITNESS = bytes([1]) * 32, bytes([2]) * 32
DID = did_from_public_key(public_key_of(KEY))
RECORDS = [b"record %d" % number for number in range(1, 8)]


def _ledger(path: Path, records: list[bytes] = RECORDS) -> Path:
    ledger = Ledger(path, KEY)
    for data in records:
        ledger.append([data])
    ledger.close()
    return path


def _damaged(path: Path, *statements: str) -> list[Finding]:
    with closing(sqlite3.connect(_ledger(path))) as database:
        for statement in statements:
            database.execute(statement)
        database.commit()
    (copy,) = read_copies(path)
    return list(audit(copy).findings)


def test_an_intact_log(tmp_path: Path) -> None:
    (copy,) = read_copies(_ledger(tmp_path / "ledger.sqlite"))
    assert audit(copy).findings == () and audit(copy).signed == 7


def test_an_edited_record(tmp_path: Path) -> None:
    found = _damaged(tmp_path / "a", "UPDATE record SET data = x'00' WHERE place = 3")
    assert found == [Finding("edited", DID, "record 4 does not match the author's signature")]


def test_a_removed_record(tmp_path: Path) -> None:
    removal = "DELETE FROM record WHERE place = 3"
    assert _damaged(tmp_path / "a", removal) == [Finding("removed", DID, "record 4 is missing")]
    renumbered = [f"UPDATE record SET place = {place - 1} WHERE place = {place}" for place in (4, 5, 6)]
    found = _damaged(tmp_path / "b", removal, *renumbered)
    assert found == [Finding("removed", DID, "record 4 was removed")]


def test_reordered_records(tmp_path: Path) -> None:
    swap = [f"UPDATE record SET place = {new} WHERE place = {old}" for old, new in ((3, 99), (5, 3), (99, 5))]
    assert _damaged(tmp_path / "a", *swap) == [Finding("moved", DID, "record 4 was moved to position 6")]


def test_a_truncated_log(tmp_path: Path) -> None:
    found = _damaged(tmp_path / "a", "DELETE FROM record WHERE place > 4")
    assert found == [Finding("truncated", DID, "records 6 to 7 are missing at the end")]


def test_a_log_truncated_with_its_checkpoints_shows_in_another_copy(tmp_path: Path) -> None:
    """On its own it looks like an earlier state, but a witness's copy reveals it."""
    whole = read_copies(_ledger(tmp_path / "whole"))[0]
    cut = ("DELETE FROM record WHERE place > 4", "DELETE FROM checkpoint WHERE size > 5")
    assert _damaged(tmp_path / "cut", *cut) == []
    (copy,) = read_copies(tmp_path / "cut")
    (found,) = compare([audit(copy), audit(whole)])
    assert (found.problem, found.log) == ("truncated", DID) and "ends at 5" in found.text
    replica = Copy(**(vars(copy) | {"own": False}))  # another agent's copy may be behind
    assert compare([audit(replica), audit(whole)]) == []


def test_an_appended_record_that_is_not_the_authors(tmp_path: Path) -> None:
    found = _damaged(tmp_path / "a", f"INSERT INTO record VALUES ('{DID}', 7, x'00')")
    assert found == [Finding("unsigned", DID, "record 8: not signed by the author")]


def test_two_heads_shown_to_two_neighbours(tmp_path: Path) -> None:
    """Each copy is what the author signed; together they convict it, however long each is."""
    for size in (5, 7, 8):
        shown = [*RECORDS[:3], b"something else", *RECORDS[4:], b"more"][:size]
        copies = [_ledger(tmp_path / f"one{size}"), _ledger(tmp_path / f"other{size}", shown)]
        audits = [audit(read_copies(path)[0]) for path in copies]
        assert [one.findings for one in audits] == [(), ()]
        (found,) = compare(audits)
        assert (found.problem, found.log) == ("forked", DID)


def _copy(records: list[bytes]) -> Copy:
    """A copy with a checkpoint for every record, and a witness of the fifth."""
    history, checkpoints = History(DID), list[Checkpoint]()
    for data in records:
        history.append(data)
        checkpoints.append(sign_checkpoint(KEY, DID, history.size, history.tree.root))
    seen = cosign(WITNESS, checkpoints[4], 7)
    return Copy("memory", DID, True, tuple(records), None, tuple(checkpoints), (seen,), None)


WHOLE = _copy(RECORDS)
CHANGES: dict[str, Callable[[list[bytes], int, int, bytes], None]] = {
    "edit": lambda records, one, other, data: records.__setitem__(one, data),
    "remove": lambda records, one, other, data: records.__delitem__(one),
    "insert": lambda records, one, other, data: records.insert(one, data),
    "move": lambda records, one, other, data: records.insert(other, records.pop(one)),
    "truncate": lambda records, one, other, data: records.__delitem__(slice(one, None)),
}


CHANGE = st.tuples(
    st.sampled_from(sorted(CHANGES)), st.integers(0, 6), st.integers(0, 6), st.binary(max_size=9)
)


@given(st.lists(CHANGE, min_size=1, max_size=3))
def test_any_change_to_the_records_is_detected(changes: list[tuple[str, int, int, bytes]]) -> None:
    records = list(RECORDS)
    for name, one, other, data in changes:
        if one < len(records):
            CHANGES[name](records, one, other, data)
    found = audit(Copy(**(vars(WHOLE) | {"records": tuple(records)})))
    same = [mine == theirs for mine, theirs in zip(records, RECORDS, strict=False)]
    assert found.signed == [*same, False].index(False)
    assert bool(found.findings) == (records != RECORDS)
    assert all(finding.log == DID for finding in found.findings)


def test_export_round_trip(tmp_path: Path) -> None:
    copies = read_copies(_ledger(tmp_path / "ledger.sqlite"))
    data = export_copies([*copies, WHOLE])
    (tmp_path / "exported").write_bytes(data)
    read = read_copies(tmp_path / "exported")
    source = {"source": str(tmp_path / "exported"), "own": False}
    assert read == [Copy(**(vars(copy) | source)) for copy in (*copies, WHOLE)]


def test_no_altered_export_passes_for_signed(tmp_path: Path) -> None:
    """For arbitrary input, the records that the audit reports as signed are the author's."""
    data, file = export_copies([WHOLE]), tmp_path / "exported"
    outcomes: Counter[str] = Counter()

    @given(st.integers(4, len(data) - 1), st.integers(1, 255))
    def alter(place: int, by: int) -> None:
        changed = bytearray(data)
        changed[place] ^= by
        file.write_bytes(bytes(changed))
        try:
            (copy,) = read_copies(file)
        except LedgerError:
            outcomes["refused"] += 1
            return
        found = audit(copy)
        outcomes["found" if found.findings else "harmless"] += 1
        assert copy.log != DID or list(copy.records[: found.signed]) == RECORDS[: found.signed]
        assert found.findings or copy.records == WHOLE.records

    alter()
    assert outcomes["refused"] and outcomes["found"]


@pytest.mark.parametrize("rewritten", [False, True])
def test_an_edit_with_new_checkpoints_needs_the_authors_key(rewritten: bool) -> None:
    """An editor that also corrects all roots cannot sign them."""
    edited = _copy([*RECORDS[:3], b"edited", *RECORDS[4:]])
    checkpoints = [
        Checkpoint(one.log, one.size, one.root if rewritten else old.root, old.signature)
        for one, old in zip(edited.checkpoints, WHOLE.checkpoints, strict=True)
    ]
    found = audit(Copy(**(vars(edited) | {"checkpoints": tuple(checkpoints), "cosignatures": ()})))
    assert found.signed == 3 and found.findings
