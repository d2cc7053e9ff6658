"""An agent's feedback on its device: one SQLite file. Nothing of it is ever sent.

Writing. A batch is one transaction, in SQLite's write-ahead log with full synchronisation. A record that is there is
not written again (`Record.digest`). So an import that was killed is repeated from its beginning, and a killed agent's
round may record its judgements once more.

Reading. Learning reads and never writes here: what a round learnt is in the home's commit of that round. Records are
drawn in the order of their digests from a random one on, around the circle: a random sample without replacement at the
cost of an index lookup, the same for the same records in whatever order they came.

A tenth of all prompts is held out (`tasks/task_sampler.is_reserved`): their records measure, and train nothing.

Experts' guides lie here, too, with how often an answer lacked what they require.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path

import numpy as np

from symphony_fl.learning.feedback.contents import (
    CONTENTS,
    Content,
    Document,
    FeedbackError,
    Guide,
    content_length,
)
from symphony_fl.learning.feedback.records import DIGEST_BYTES, Provenance, Record
from symphony_fl.learning.tasks.task_sampler import is_reserved

FILE = "feedback.sqlite"  # in an agent's home; on a device beside its key, for all runs
FORMAT = 1  # PRAGMA user_version of the file
MAX_GUIDES = 1_000  # in one file, every revision counted: each question reads them through
_BATCH, _BATCH_TEXT = 5_000, 8_000_000  # records and characters of one transaction
_CACHE_KIB = 65_536  # pages of the index that stay in memory: digests come in no order
_SCHEMA = f"""
CREATE TABLE record (
    id INTEGER PRIMARY KEY, kind TEXT NOT NULL, held_out INTEGER NOT NULL, digest BLOB NOT NULL,
    content TEXT NOT NULL, giver TEXT NOT NULL, role TEXT NOT NULL, time INTEGER NOT NULL, domain TEXT NOT NULL,
    consent INTEGER NOT NULL, signature BLOB NOT NULL);
CREATE UNIQUE INDEX record_once ON record (kind, held_out, digest);
PRAGMA user_version = {FORMAT};
"""
_CHECKS = """CREATE TABLE IF NOT EXISTS guide_check
    (digest BLOB PRIMARY KEY, answers INTEGER NOT NULL, lacking INTEGER NOT NULL) WITHOUT ROWID"""
_GUIDES = tuple(kind for kind, content in CONTENTS.items() if issubclass(content, Guide))
_COUNT_GUIDES = "SELECT count(*) FROM record WHERE kind = ? AND held_out = 0"
_JSON = json.JSONEncoder(ensure_ascii=False)
_COLUMNS = "kind, content, giver, role, time, domain, consent, signature"


class FeedbackFileError(FeedbackError):
    """A file of feedback that cannot be opened; the message names it and what is wrong."""


class FeedbackStore:
    """The feedback of one agent, held open. Several processes may have it open at a time.

    Raises
    ------
    FeedbackFileError
        The file holds something else, or is damaged where opening reads it.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self._database = sqlite3.connect(path, isolation_level=None, timeout=60.0)
        try:
            self._open()
        except sqlite3.DatabaseError as error:
            self._database.close()
            raise FeedbackFileError(f"{path}: cannot be opened as a feedback database ({error})") from None
        except FeedbackFileError:
            self._database.close()
            raise

    def close(self) -> None:
        self._database.close()

    def __len__(self) -> int:
        """Records held."""
        return int(self._database.execute("SELECT count(*) FROM record").fetchone()[0])

    def add(self, records: Iterable[Record]) -> int:
        """Write all of these or, if the process dies, none; returns how many were new.

        Raises
        ------
        FeedbackFileError
            The disk is full, the file may not be written, another process has held it for a minute, or there would be
            more than `MAX_GUIDES` guides.
        """
        rows = sorted((_row(record) for record in records), key=lambda row: row[2])  # neighbours in the index
        try:
            return self._add(rows)
        except sqlite3.OperationalError as error:
            raise FeedbackFileError(f"{self.path}: cannot be written ({error})") from None

    def _add(self, rows: Sequence[tuple[object, ...]]) -> int:
        before = self._database.total_changes
        self._database.execute("BEGIN IMMEDIATE")
        try:
            self._database.executemany(
                "INSERT INTO record VALUES (NULL, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?) ON CONFLICT DO NOTHING", rows
            )
            guides = sum(self._database.execute(_COUNT_GUIDES, (kind,)).fetchone()[0] for kind in _GUIDES)
            if guides > MAX_GUIDES:
                raise FeedbackFileError(
                    f"{self.path}: adding these records would store {guides} guides; the limit is {MAX_GUIDES}"
                )
            self._database.execute("COMMIT")
        except BaseException:
            if self._database.in_transaction:  # a full disk may have ended it already
                self._database.execute("ROLLBACK")
            raise
        return self._database.total_changes - before

    def remove(self, giver: str) -> int:
        """Forget all that someone gave, guides too, for good; returns how many records it was.

        Raises
        ------
        FeedbackFileError
            As `add`.
        """
        try:
            self._database.execute("PRAGMA secure_delete = ON")  # what is freed is overwritten
            removed = self._database.execute("DELETE FROM record WHERE giver = ?", (giver,)).rowcount
            self._database.execute("PRAGMA wal_checkpoint(TRUNCATE)")
        except sqlite3.OperationalError as error:
            raise FeedbackFileError(f"{self.path}: cannot be written ({error})") from None
        return removed

    def draw(
        self, kinds: Sequence[str], count: int, rng: np.random.Generator, *, held_out: bool = False
    ) -> list[Record]:
        """Up to ``count`` different records of these kinds, of every kind as many as its share, in random order."""
        sizes = [self.count(kind, held_out=held_out) for kind in kinds]
        total = sum(sizes)
        if not total:
            return []
        wanted = rng.multivariate_hypergeometric(sizes, min(count, total))
        found = [
            record
            for kind, part in zip(kinds, wanted.tolist(), strict=True)
            for record in self._from(kind, held_out, rng.bytes(DIGEST_BYTES), part)
        ]
        return [found[place] for place in rng.permutation(len(found))]

    def compared(self, after: int) -> Iterator[tuple[int, str, str, str, str, str]]:
        """(number, prompt, chosen, rejected, giver, domain) of the preferences that train and have a higher number."""
        query = (
            "SELECT id, content, giver, domain FROM record "
            "WHERE kind = 'preference' AND held_out = 0 AND id > ? ORDER BY id"
        )
        for number, content, giver, domain in self._database.execute(query, (after,)):
            prompt, chosen, rejected, *_ = json.loads(content)
            yield number, prompt, chosen, rejected, giver, domain

    def numbered(self, numbers: Sequence[int]) -> Iterator[Record]:
        """The records with these numbers, those that are still there."""
        for number in numbers:
            yield from map(
                _record, self._database.execute(f"SELECT {_COLUMNS} FROM record WHERE id = ?", (number,))
            )

    def count(self, kind: str, *, held_out: bool) -> int:
        """How many records of a kind train, or are held out."""
        query = "SELECT count(*) FROM record WHERE kind = ? AND held_out = ?"
        return int(self._database.execute(query, (kind, held_out)).fetchone()[0])

    def stats(self) -> list[tuple[str, str, str, int, int, int]]:
        """(kind, role, domain, records, of these signed, of these with consent), in the order of the first three."""
        query = (
            "SELECT kind, role, domain, count(*), sum(length(signature) > 0), sum(consent) FROM record "
            "GROUP BY kind, role, domain ORDER BY kind, role, domain"
        )
        return list(self._database.execute(query))

    def guides(self, domain: str | None = None) -> Iterator[Record]:
        """The newest revision of every guide of a domain, or of all: one of each kind, name and giver, templates first.

        They are read one at a time, since each is checked against its signature.
        """
        query = f"""
            WITH guide AS (
                SELECT {_COLUMNS}, json_extract(content, '$[0]') AS name, row_number() OVER (
                    PARTITION BY domain, kind, giver, json_extract(content, '$[0]')
                    ORDER BY json_extract(content, '$[1]') DESC, time DESC, digest) AS age
                FROM record WHERE kind IN ({", ".join("?" * len(_GUIDES))}) AND domain = ifnull(?, domain))
            SELECT {_COLUMNS} FROM guide WHERE age = 1 ORDER BY domain, kind = 'template' DESC, kind, name, giver"""
        yield from map(_record, self._database.execute(query, (*_GUIDES, domain)))

    def count_check(self, guide: Record, lacking: bool) -> None:
        """An answer was checked against a guide, and lacked something that it requires or did not.

        Raises
        ------
        FeedbackFileError
            As `add`.
        """
        query = (
            "INSERT INTO guide_check VALUES (?, 1, ?) ON CONFLICT DO UPDATE "
            "SET answers = answers + 1, lacking = lacking + excluded.lacking"
        )
        try:
            self._database.execute(query, (guide.digest, lacking))
        except sqlite3.OperationalError as error:
            raise FeedbackFileError(f"{self.path}: cannot be written ({error})") from None

    def checks(self, guide: Record) -> tuple[int, int]:
        """(answers that were checked against a guide, how many of them lacked something that it requires)."""
        query = "SELECT answers, lacking FROM guide_check WHERE digest = ?"
        answers, lacking = self._database.execute(query, (guide.digest,)).fetchone() or (0, 0)
        return answers, lacking

    def __iter__(self) -> Iterator[Record]:
        """All records as they came, one at a time."""
        for row in self._database.execute(f"SELECT {_COLUMNS} FROM record ORDER BY id"):
            yield _record(row)

    def _from(self, kind: str, held_out: bool, start: bytes, count: int) -> Iterator[Record]:
        """``count`` records around the circle of digests."""
        query = f"SELECT {_COLUMNS} FROM record WHERE kind = ? AND held_out = ? AND digest"
        above = self._database.execute(
            f"{query} >= ? ORDER BY digest LIMIT ?", (kind, held_out, start, count)
        ).fetchall()
        rest = (kind, held_out, start, count - len(above))
        below = self._database.execute(f"{query} < ? ORDER BY digest LIMIT ?", rest).fetchall()
        return map(_record, above + below)

    def _open(self) -> None:
        self._database.execute("PRAGMA journal_mode = WAL")
        self._database.execute("PRAGMA synchronous = FULL")
        self._database.execute(f"PRAGMA cache_size = -{_CACHE_KIB}")
        self._database.execute("BEGIN IMMEDIATE")  # two processes may come first
        version = int(self._database.execute("PRAGMA user_version").fetchone()[0])
        tables = int(self._database.execute("SELECT count(*) FROM sqlite_master").fetchone()[0])
        if version == 0 and tables == 0:
            for statement in _SCHEMA.split(";"):
                self._database.execute(statement)
        self._database.execute("COMMIT")
        if (version, tables) != (0, 0) and version != FORMAT:
            raise FeedbackFileError(f"{self.path}: format {version}, this version reads {FORMAT}")
        self._database.execute(_CHECKS)


def batches(records: Iterable[Record]) -> Iterator[list[Record]]:
    """Records for one `add` each: as many as bounded memory holds, however long they are."""
    batch: list[Record] = []
    length = 0
    for record in records:
        batch.append(record)
        length += content_length(record.content)
        if len(batch) == _BATCH or length > _BATCH_TEXT:
            yield batch
            batch, length = [], 0
    if batch:
        yield batch


def _row(record: Record) -> tuple[str, bool, bytes, str, str, str, int, str, bool, bytes]:
    content, told = record.content, record.provenance
    values = _JSON.encode([getattr(content, name) for name in content.__match_args__])
    return (
        content.kind,
        not isinstance(content, Document | Guide) and is_reserved(content.prompt),
        record.digest,
        values,
        told.giver,
        told.role,
        told.time,
        told.domain,
        told.consent,
        record.signature,
    )


def _record(row: tuple[str, str, str, str, int, str, int, bytes]) -> Record:
    kind, content, giver, role, time, domain, consent, signature = row
    return Record(_content(kind, content), Provenance(giver, role, time, domain, bool(consent)), signature)


def _content(kind: str, text: str) -> Content:
    make: Callable[..., Content] = CONTENTS[kind]
    return make(*(tuple(value) if isinstance(value, list) else value for value in json.loads(text)))
