"""A device stores feedback only on its own answers, from the agent that asked."""

import asyncio
import json
from contextlib import closing

import pytest

from clients.transport import feedback_link
from clients.transport.feedback_link import FEEDBACK, MAX_RECORDS, FeedbackInbox, FeedbackLink
from symphony_fl.identity.canonical import pack
from symphony_fl.learning.feedback import formats
from symphony_fl.learning.feedback.contents import Demonstration, Document
from symphony_fl.learning.feedback.records import Provenance, Record
from symphony_fl.learning.feedback.store import FILE, FeedbackStore
from symphony_fl.refusals import Refusal
from symphony_fl.society.beacons.contract import Award

AWARD = Award("asker", "device", bytes(16), b"", b"a" * 16)
CORRECTION = Record(Demonstration("2 + 2?", "4"), Provenance(consent=True))


def encode(*records):
    return json.dumps([formats.write(record) for record in records])


def read_records(folder):
    with closing(FeedbackStore(folder / FILE)) as store:
        return list(store)


@pytest.fixture
def inbox(tmp_path):
    FeedbackInbox(tmp_path).record_answers([AWARD])
    return FeedbackInbox(tmp_path)  # as after a restart


@pytest.mark.parametrize(
    ("sender", "award", "text"),
    [
        ("other", AWARD.digest, encode(CORRECTION)),
        ("asker", b"b" * 16, encode(CORRECTION)),
        ("asker", AWARD.digest, encode(Record(Document("Title", "Any text.")))),
        ("asker", AWARD.digest, encode(*[CORRECTION] * (MAX_RECORDS + 1))),
        ("asker", AWARD.digest, "[" * 100_000),
        ("asker", AWARD.digest, "3"),
    ],
    ids=["sender", "award", "kind", "count", "nesting", "type"],
)
def test_other_feedback_is_rejected(inbox, tmp_path, sender, award, text):
    assert not inbox.store(sender, award, text)
    assert read_records(tmp_path) == []


def test_delivery_is_confirmed_once_stored(inbox, tmp_path, monkeypatch):
    links, online = {}, True

    def connect(name):
        return FeedbackLink(inbox, lambda sent: online and links[sent.to].receive(name, sent.kind, sent.data))

    def deliver(award):
        return asyncio.run(links["asker"].deliver("device", award, encode(CORRECTION)))

    links |= {name: connect(name) for name in ("asker", "device")}
    monkeypatch.setattr(feedback_link, "CONFIRM_SECONDS", None)
    assert deliver(AWARD.digest) and deliver(AWARD.digest) and not deliver(b"b" * 16)
    assert read_records(tmp_path) == [Record(CORRECTION.content)]
    online = False
    monkeypatch.setattr(feedback_link, "CONFIRM_SECONDS", 0)
    assert not deliver(AWARD.digest)
    with pytest.raises(Refusal):
        links["device"].receive("asker", FEEDBACK, pack([1, 2, 3]))
