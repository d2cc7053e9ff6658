"""Directly delivered messages survive a kill, and each sender has its own quota."""

from __future__ import annotations

from pathlib import Path

import pytest

from clients.home.inbox import INBOX_ROUNDS, Inbox
from clients.protocol.addressing import mail_order, narrowed, recipients_in
from symphony_fl.refusals import NoRoom


def test_deliveries_survive_a_restart_and_partial_files_do_not(tmp_path: Path) -> None:
    folder = tmp_path / "inbox"
    inbox = Inbox(folder)
    inbox.put(1, 4, b"four", 100)
    inbox.put(2, 3, b"three", 100)
    (folder / ".1-5.new").write_bytes(b"half")
    again = Inbox(folder)
    assert again.names(before=9) == [(2, 3), (1, 4)] and again.body((1, 4)) == b"four"
    assert sorted(path.name for path in folder.iterdir()) == ["1-4", "2-3"]
    assert again.names(before=4) == [(2, 3)], "a later round's mail waits for a later message"
    again.forget([(2, 3)])
    assert Inbox(folder).names(before=9) == [(1, 4)]


def test_a_flood_displaces_only_its_senders_messages(tmp_path: Path) -> None:
    inbox = Inbox(tmp_path / "inbox")
    inbox.put(1, 1, bytes(60), 100)
    assert inbox.room(1, 2, 100) == 40
    with pytest.raises(NoRoom):
        inbox.put(1, 2, bytes(41), 100)
    inbox.put(1, 1, bytes(100), 100)  # the same round once more takes the place of the first
    inbox.put(2, 1, bytes(100), 100)
    for round in range(1, INBOX_ROUNDS + 1):
        inbox.put(3, round, b"", 100)
    assert inbox.room(3, INBOX_ROUNDS + 1, 100) == 0 and inbox.room(3, INBOX_ROUNDS, 100) == 100
    inbox.forget([(3, 1)])
    assert inbox.room(3, INBOX_ROUNDS + 1, 100) == 100


def test_a_full_disk_rejects_the_delivery(tmp_path: Path) -> None:
    inbox = Inbox(tmp_path / "inbox")
    (tmp_path / "inbox").rmdir()  # as good as full: nothing can be written
    with pytest.raises(NoRoom, match="cannot write to the inbox"):
        inbox.put(1, 1, b"x", 100)
    assert inbox.names(before=9) == []


def test_narrowed_labels_and_mailbox_order() -> None:
    assert [narrowed(label, [2, 3]) for label in ("0", "1>2,3,4", "letter")] == [
        "0>2,3",
        "1>2,3",
        "letter>2,3",
    ]
    assert recipients_in(narrowed("letter", [3]), (1, 3)) == [3]
    labels = ["10/2/0", "9/2/1", "9/2/0", "1/3/0", "x", "1/2", "\u0661/1/1"]
    assert sorted(labels, key=mail_order)[-4:] == ["9/2/0", "9/2/1", "10/2/0", "1/3/0"]
