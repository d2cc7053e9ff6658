"""An agent's local feedback store: one SQLite file, which is never sent.

Writing. Each batch is one transaction, with SQLite's write-ahead log and full synchronisation. Duplicates
(`Record.digest`) are ignored, so an interrupted import can restart from the beginning, and a repeated round
can record its judgements again.

Reading. Training never writes here; its result is committed to the agent's state directory. Records are drawn
in digest order from a random start, wrapping around. This samples without replacement at the cost of an index
lookup, and does not depend on the insertion order.

A tenth of all prompts is held out (`skills/base.is_reserved`): their records are used only for
evaluation, except that `symphony teach` trains on all demonstrations.

The store also holds experts' guides, with counts of the answers that lacked their required elements.
"""

from __future__ import annotations

import json
import sqlite3
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import product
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
from symphony_fl.learning.skills.base import is_reserved

FILE = "feedback.sqlite"  # in an agent's state directory; on a device, next to its key and shared by all runs
FORMAT = 1  # PRAGMA user_version of the file
MAX_GUIDES = 1_000  # per file, including old revisions, because every question scans them
_BATCH = 5_000  # maximum records per transaction
_BATCH_TEXT = 8_000_000  # maximum characters per transaction
_CACHE_KIB = 65_536  # keeps index pages in memory, because digests arrive in random order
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
    """A feedback database cannot be opened or written. The message names the file and the cause."""


class FeedbackStore:
    """A connection to one agent's feedback database. Several processes can have it open at once.

    Raises
    ------
    FeedbackFileError
        The file is not a feedback database, or the parts read on opening are corrupt.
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
        """Return the number of records."""
        return int(self._database.execute("SELECT count(*) FROM record").fetchone()[0])

    def add(self, records: Iterable[Record]) -> int:
        """Insert the records atomically and return the number of new ones.

        Raises
        ------
        FeedbackFileError
            The disk is full, the file is read-only, another process has locked it for a minute, or there
            would be more than `MAX_GUIDES` guides.
        """
        # Sort by digest for index locality.
        rows = sorted((_to_row(record) for record in records), key=lambda row: row[2])
        try:
            return self._insert_rows(rows)
        except sqlite3.OperationalError as error:
            raise FeedbackFileError(f"{self.path}: cannot be written ({error})") from None

    def _insert_rows(self, rows: Sequence[tuple[object, ...]]) -> int:
        """Insert rows in one transaction and return the number of new ones. Roll back and raise above `MAX_GUIDES`."""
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
            if self._database.in_transaction:  # a full disk may have rolled it back already
                self._database.execute("ROLLBACK")
            raise
        return self._database.total_changes - before

    def remove(self, giver: str) -> int:
        """Permanently delete an author's records, including guides, and return their number.

        Raises
        ------
        FeedbackFileError
            See `add`.
        """
        return self._delete("giver = ?", [(giver,)])

    def discard(self, records: Iterable[Record]) -> int:
        """Permanently delete these records, and return the number that were stored. Raises FeedbackFileError."""
        return self._delete("kind = ? AND held_out = ? AND digest = ?", [_to_row(one)[:3] for one in records])

    def _delete(self, condition: str, values: Sequence[Sequence[object]]) -> int:
        try:
            self._database.execute("PRAGMA secure_delete = ON")  # overwrite freed pages
            removed = self._database.executemany(f"DELETE FROM record WHERE {condition}", values).rowcount
            self._database.execute("PRAGMA wal_checkpoint(TRUNCATE)")
        except sqlite3.OperationalError as error:
            raise FeedbackFileError(f"{self.path}: cannot be written ({error})") from None
        return removed

    def draw(
        self, kinds: Sequence[str], count: int, rng: np.random.Generator, *, held_out: bool | None = False
    ) -> list[Record]:
        """Sample up to ``count`` distinct records in random order, in proportion to each kind's size.

        With ``held_out``, sample only the held-out records instead of the training ones; with None, both.
        """
        groups = list(product(kinds, (False, True) if held_out is None else (held_out,)))
        sizes = [self.count(kind, held_out=flag) for kind, flag in groups]
        total = sum(sizes)
        if not total:
            return []
        counts = rng.multivariate_hypergeometric(sizes, min(count, total))
        records = [
            record
            for (kind, flag), part in zip(groups, counts.tolist(), strict=True)
            for record in self._read_from_digest(kind, flag, rng.bytes(DIGEST_BYTES), part)
        ]
        return [records[index] for index in rng.permutation(len(records))]

    def compared(self, after: int) -> Iterator[tuple[int, str, str, str, str, str]]:
        """Yield (id, prompt, chosen, rejected, author, domain) of training preferences with id > ``after``."""
        query = (
            "SELECT id, content, giver, domain FROM record "
            "WHERE kind = 'preference' AND held_out = 0 AND id > ? ORDER BY id"
        )
        for row_id, content, giver, domain in self._database.execute(query, (after,)):
            prompt, chosen, rejected, *_ = json.loads(content)
            yield row_id, prompt, chosen, rejected, giver, domain

    def numbered(self, numbers: Sequence[int]) -> Iterator[Record]:
        """Yield the records with these row ids, skipping deleted ones."""
        for row_id in numbers:
            yield from map(
                _to_record, self._database.execute(f"SELECT {_COLUMNS} FROM record WHERE id = ?", (row_id,))
            )

    def count(self, kind: str, *, held_out: bool) -> int:
        """Count the training or held-out records of one kind."""
        query = "SELECT count(*) FROM record WHERE kind = ? AND held_out = ?"
        return int(self._database.execute(query, (kind, held_out)).fetchone()[0])

    def stats(self) -> list[tuple[str, str, str, int, int, int]]:
        """Return sorted rows of (kind, role, domain, records, signed records, records with consent)."""
        query = (
            "SELECT kind, role, domain, count(*), sum(length(signature) > 0), sum(consent) FROM record "
            "GROUP BY kind, role, domain ORDER BY kind, role, domain"
        )
        return list(self._database.execute(query))

    def guides(self, domain: str | None = None) -> Iterator[Record]:
        """Yield the newest revision of each guide in one domain or in all, templates first.

        A guide is identified by its kind, name and author. Guides are read lazily, because each one needs a
        signature check.
        """
        query = f"""
            WITH guide AS (
                SELECT {_COLUMNS}, json_extract(content, '$[0]') AS name, row_number() OVER (
                    PARTITION BY domain, kind, giver, json_extract(content, '$[0]')
                    ORDER BY json_extract(content, '$[1]') DESC, time DESC, digest) AS age
                FROM record WHERE kind IN ({", ".join("?" * len(_GUIDES))}) AND domain = ifnull(?, domain))
            SELECT {_COLUMNS} FROM guide WHERE age = 1 ORDER BY domain, kind = 'template' DESC, kind, name, giver"""
        yield from map(_to_record, self._database.execute(query, (*_GUIDES, domain)))

    def count_check(self, guide: Record, lacking: bool) -> None:
        """Record that an answer was checked against a guide, and whether it lacked a required element.

        Raises
        ------
        FeedbackFileError
            See `add`.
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
        """Return how many answers were checked against a guide, and how many lacked a required element."""
        query = "SELECT answers, lacking FROM guide_check WHERE digest = ?"
        answers, lacking = self._database.execute(query, (guide.digest,)).fetchone() or (0, 0)
        return answers, lacking

    def __iter__(self) -> Iterator[Record]:
        """Iterate over all records in insertion order."""
        for row in self._database.execute(f"SELECT {_COLUMNS} FROM record ORDER BY id"):
            yield _to_record(row)

    def _read_from_digest(self, kind: str, held_out: bool, start: bytes, count: int) -> Iterator[Record]:
        """Read ``count`` records in digest order from ``start``, wrapping around.

        ``start`` is a digest. ``held_out`` selects the held-out records instead of the training ones.
        """
        query = f"SELECT {_COLUMNS} FROM record WHERE kind = ? AND held_out = ? AND digest"
        above = self._database.execute(
            f"{query} >= ? ORDER BY digest LIMIT ?", (kind, held_out, start, count)
        ).fetchall()
        rest = (kind, held_out, start, count - len(above))
        below = self._database.execute(f"{query} < ? ORDER BY digest LIMIT ?", rest).fetchall()
        return map(_to_record, above + below)

    def _open(self) -> None:
        """Configure the connection and create any missing schema. Raise `FeedbackFileError` for another format."""
        self._database.execute("PRAGMA journal_mode = WAL")
        self._database.execute("PRAGMA synchronous = FULL")
        self._database.execute(f"PRAGMA cache_size = -{_CACHE_KIB}")
        self._database.execute("BEGIN IMMEDIATE")  # two processes may race to create the schema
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
    """Group records into batches for `add`, bounded in count and text length to limit memory."""
    batch: list[Record] = []
    length = 0
    for record in records:
        batch.append(record)
        length += content_length(record.content)
        if len(batch) == _BATCH or length > _BATCH_TEXT:
            yield batch
            batch = []
            length = 0
    if batch:
        yield batch


def _to_row(record: Record) -> tuple[str, bool, bytes, str, str, str, int, str, bool, bytes]:
    """Convert a record to a `record` table row without its id. The prompt decides whether it is held out."""
    content = record.content
    provenance = record.provenance
    values = _JSON.encode([getattr(content, name) for name in content.__match_args__])
    return (
        content.kind,
        not isinstance(content, Document | Guide) and is_reserved(content.prompt),
        record.digest,
        values,
        provenance.giver,
        provenance.role,
        provenance.time,
        provenance.domain,
        provenance.consent,
        record.signature,
    )


def _to_record(row: tuple[str, str, str, str, int, str, int, bytes]) -> Record:
    """Build a record from a row (kind, JSON content, author, role, time, domain, consent, signature)."""
    kind, content, giver, role, time, domain, consent, signature = row
    return Record(
        _decode_content(kind, content), Provenance(giver, role, time, domain, bool(consent)), signature
    )


def _decode_content(kind: str, text: str) -> Content:
    """Build the content class named `kind` from `text`, a JSON array of its fields in order."""
    make: Callable[..., Content] = CONTENTS[kind]
    return make(*(tuple(value) if isinstance(value, list) else value for value in json.loads(text)))
