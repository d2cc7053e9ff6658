"""Delivery of feedback on an answer to the device that gave it, which confirms once it is stored.

    feedback = [version, nonce, award, records as JSON]
    stored   = [version, nonce, whether they were stored]

A device takes feedback only from the agent that awarded the task, and only `MAX_RECORDS` records per answer.
"""

from __future__ import annotations

import asyncio
import json
import logging
import secrets
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, contextmanager
from dataclasses import replace
from pathlib import Path

from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.learning.feedback import formats
from symphony_fl.learning.feedback.contents import Document, FeedbackError, Guide
from symphony_fl.learning.feedback.records import Provenance
from symphony_fl.learning.feedback.store import FILE, FeedbackStore
from symphony_fl.refusals import Malformed, Oversized
from symphony_fl.society.actions import Send
from symphony_fl.society.beacons.contract import PAYLOAD_LIMIT, Award

FEEDBACK = "feedback"
STORED = "stored"
ANSWERS_FILE = "answers.db"
MAX_ANSWERS = 100_000  # the newest answers, which can still get feedback
MAX_RECORDS = 64
MAX_PENDING = 16  # messages that wait for the disk
CONFIRM_SECONDS = 8.0
_VERSION = 1

logger = logging.getLogger(__name__)


class FeedbackInbox:
    """The answers that a device gave, and the store that takes feedback on them. `folder` is the device's."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder

    def record_answers(self, awards: Sequence[Award]) -> None:
        """Note these tasks as answered, so their requesters may send feedback. A storage failure is only logged."""
        try:
            with self._open() as database:
                rows = [(award.digest, award.author) for award in awards]
                database.executemany("INSERT OR IGNORE INTO answer (award, author) VALUES (?, ?)", rows)
                oldest = "DELETE FROM answer WHERE rowid <= (SELECT max(rowid) FROM answer) - ?"
                database.execute(oldest, [MAX_ANSWERS])
        except (sqlite3.Error, FeedbackError) as error:
            logger.warning("these answers cannot get feedback: %s", error)

    def store(self, sender: str, award: bytes, text: str) -> bool:
        """Store the JSON feedback records on the answer to the task with digest `award`; return whether accepted.

        Only that task's requester may send them, up to `MAX_RECORDS` unsigned ratings and corrections. They are stored
        without consent to an export.
        """
        try:
            records = [record for row in json.loads(text) for record in formats.read(row, Provenance())]
            if any(isinstance(record.content, Guide | Document) or record.signature for record in records):
                raise FeedbackError("only unsigned ratings and corrections are accepted")
            with self._open() as database:
                spent = database.execute(
                    "UPDATE answer SET records = records + :count "
                    "WHERE award = :award AND author = :sender AND records + :count <= :limit",
                    {"count": len(records), "award": award, "sender": sender, "limit": MAX_RECORDS},
                )
                if not spent.rowcount:
                    raise FeedbackError("it awarded no such task, or the answer has too much feedback")
                with closing(FeedbackStore(self._folder / FILE)) as store:
                    # The sender cannot consent to an export for the people whom it names.
                    store.add(
                        replace(record, provenance=replace(record.provenance, consent=False))
                        for record in records
                    )
        except (ValueError, TypeError, RecursionError, OSError, sqlite3.Error) as error:
            logger.warning("rejected feedback from %s: %s", sender, error)
            return False
        return True

    @contextmanager
    def _open(self) -> Iterator[sqlite3.Connection]:
        """Yield a transaction on the database of answers, creating it if needed.

        Raises FeedbackError if a newer release wrote it.
        """
        path = self._folder / ANSWERS_FILE
        with closing(sqlite3.connect(path)) as database, database:
            (version,) = database.execute("PRAGMA user_version").fetchone()
            if version > _VERSION:
                raise FeedbackError(f"{path}: has version {version}; upgrade symphony-fl")
            if version < _VERSION:
                database.execute(
                    "CREATE TABLE IF NOT EXISTS answer (award BLOB UNIQUE, author TEXT, records DEFAULT 0)"
                )
                database.execute(f"PRAGMA user_version = {_VERSION}")
            yield database


class FeedbackLink:
    """Both ends of the exchange. It runs on the endpoint's thread, and writes to disk on another."""

    def __init__(self, inbox: FeedbackInbox, send: Callable[[Send], None]) -> None:
        self._inbox = inbox
        self._send = send
        self._awaited: dict[tuple[str, bytes], asyncio.Future[bool]] = {}
        self._storing: set[asyncio.Task[None]] = set()

    async def deliver(self, agent: str, award: bytes, records: str) -> bool:
        """Send JSON feedback on a task to the did:key `agent`, and return whether it confirmed storing it in time.

        `award` identifies the task by its `Award.digest`.
        """
        nonce = secrets.token_bytes(16)
        confirmed: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
        self._awaited[agent, nonce] = confirmed
        try:
            self._send(Send(agent, FEEDBACK, pack([_VERSION, nonce, award, records])))
            return await asyncio.wait_for(confirmed, CONFIRM_SECONDS)
        except TimeoutError:
            return False
        finally:
            del self._awaited[agent, nonce]

    def receive(self, sender: str, kind: str, data: bytes) -> None:
        """Store feedback in the background, or pass a confirmation to the waiting `deliver`.

        `data` is a packed message of `kind` `FEEDBACK` or `STORED` from the did:key `sender`.
        Feedback beyond `MAX_PENDING` messages is dropped. Raises Oversized, Malformed or WrongVersion.
        """
        if len(data) > 2 * PAYLOAD_LIMIT:
            raise Oversized(f"{kind}: {len(data)} bytes; the limit is {2 * PAYLOAD_LIMIT}")
        _, *fields = unpack(data, kind, _VERSION)
        if list(map(type, fields)) != ([bytes, bytes, str] if kind == FEEDBACK else [bytes, bool]):
            raise Malformed(f"{kind}: has the wrong fields")
        if kind == STORED:
            confirmed = self._awaited.get((sender, fields[0]))
            if confirmed is not None and not confirmed.done():
                confirmed.set_result(fields[1])
        elif len(self._storing) < MAX_PENDING:
            task = asyncio.create_task(self._store(sender, *fields))
            self._storing.add(task)
            task.add_done_callback(self._storing.discard)

    async def _store(self, sender: str, nonce: bytes, award: bytes, records: str) -> None:
        """Store feedback on another thread, then send its sender the outcome.

        `award` is the task's `Award.digest`. The reply repeats `nonce`, so that the sender can match it.
        """
        stored = await asyncio.to_thread(self._inbox.store, sender, award, records)
        self._send(Send(sender, STORED, pack([_VERSION, nonce[:16], stored])))
