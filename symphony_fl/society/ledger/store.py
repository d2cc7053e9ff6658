"""A ledger in one SQLite file: the agent's own log, copies of other logs, and their signatures.

Records are append-only. Each addition is one transaction in SQLite's write-ahead log with full synchronisation, so
once `append` returns, the records survive a kill or a power cut, and none is partly written. The file stores the
state of every log's Merkle tree, so appending takes the same time however long a log is. `audit.py` trusts none of
that.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from symphony_fl.errors import LocalError
from symphony_fl.identity.did_key import did_from_public_key, public_key_of
from symphony_fl.identity.rotation import follow, read_rotations
from symphony_fl.refusals import NoRoom, Oversized
from symphony_fl.society.ledger.checkpoints import Checkpoint, Cosignature, sign_checkpoint
from symphony_fl.society.ledger.history import Fork, History
from symphony_fl.society.ledger.merkle import HASH_BYTES, Tree, leaf_hash
from symphony_fl.society.ledger.records import RECORD_LIMIT, RotationRecord, encode, is_rotation
from symphony_fl.society.ledger.schema import FORMAT, SCHEMA, has_schema
from symphony_fl.society.ledger.wire import pack_fork, unpack_fork
from symphony_fl.society.refusals import Forked, WrongHistory

BATCH_BYTES = 256 << 10
"""The maximum size of a batch of records, counting `ROW_BYTES` extra for each, so that it fits in one message."""
MAX_LOGS = 1024
MAX_LOG_BYTES = 64 << 20
"""The maximum size of the records copied from one other agent, counting `ROW_BYTES` extra for each."""
ROW_BYTES = 128


class LedgerError(LocalError, RuntimeError):
    """A ledger cannot be read, or must not be written. The message names the file and the problem."""


class Ledger:
    """An agent's open ledger.

    Parameters
    ----------
    path : the file, created if it is missing; SQLite adds `-wal` and `-shm` files while it is open.
    private_key : the agent's key, 32 raw bytes.
    rotations : the agent's key rotations; any that the log lacks are recorded now.

    Raises
    ------
    LedgerError
        The file is not a ledger, is corrupt, or holds the log of a key that was not rotated to this one.
    """

    def __init__(self, path: Path, private_key: bytes, rotations: bytes = b"") -> None:
        self.path = path
        self._key = private_key
        self.did = did_from_public_key(public_key_of(private_key))
        self._database = sqlite3.connect(path, isolation_level=None)  # transactions are begun explicitly
        try:
            self._prepare_database()
            with self.transaction():
                self.log = self._open_own_log(rotations)  # did:key that names the agent's own log
        except sqlite3.DatabaseError as error:
            self._database.close()
            raise LedgerError(f"{path}: cannot be opened as a ledger ({error})") from None
        except LedgerError:
            self._database.close()
            raise

    def close(self) -> None:
        self._database.close()

    @contextmanager
    def transaction(self) -> Iterator[None]:
        """Commit the block's writes atomically and durably. Blocks may be nested."""
        if self._database.in_transaction:
            yield
            return
        self._database.execute("BEGIN IMMEDIATE")
        try:
            yield
        except BaseException:
            self._database.execute("ROLLBACK")
            raise
        self._database.execute("COMMIT")

    # --- the agent's own log

    def append(self, records: Sequence[bytes]) -> Checkpoint:
        """Add records to the agent's own log and sign its new state. They are on disk when this returns.

        Raises
        ------
        ValueError
            A record exceeds the size that others accept, or the batch exceeds `BATCH_BYTES`.
        """
        if any(len(data) > RECORD_LIMIT for data in records):
            raise ValueError(f"a record has {max(map(len, records))} bytes; the limit is {RECORD_LIMIT}")
        if size_of(records) > BATCH_BYTES:
            raise ValueError(f"the batch of records has {size_of(records)} bytes; the limit is {BATCH_BYTES}")
        with self.transaction():
            return self._append(records)

    def append_once(self, record: bytes, place: int) -> None:
        """Append a record to the agent's own log, unless it already appears at index `place` or later.

        That index is the log's length when the record was created, so a retry after a crash adds nothing.

        Raises
        ------
        LedgerError
            The log has become shorter since: signing further records would fork it.
        """
        with self.transaction():
            if self.history(self.log).size < place:
                raise LedgerError(
                    f"{self.path}: has {self.history(self.log).size} records, expected at least {place}; "
                    "restore it from a backup"
                )
            query = "SELECT 1 FROM record WHERE log = ? AND place >= ? AND data = ?"
            if self._database.execute(query, (self.log, place, record)).fetchone() is None:
                self._append([record])

    def _append(self, records: Sequence[bytes]) -> Checkpoint:
        """Add records to the agent's own log and return its new signed checkpoint. The caller holds a transaction."""
        history = self.history(self.log)
        start = history.size
        for data in records:
            history.append(data)
        checkpoint = sign_checkpoint(self._key, self.log, history.size, history.tree.root)
        self._write(history, start, records, checkpoint)
        return checkpoint

    # --- copies of others' logs

    def extend(self, start: int, records: Sequence[bytes], checkpoint: Checkpoint) -> int:
        """Extend the copy of a log with records that its author signed, and return how many were new.

        Parameters
        ----------
        start : the number of the log's records before these.

        Raises
        ------
        WrongHistory, BadSignature
            The records do not follow the copy, or the author did not sign them.
        Forked
            The author signed two histories.
        NoRoom
            The limit on logs, or on one log's bytes, is reached.
        Oversized
            The batch is too large to forward in one message.
        """
        if size_of(records) > BATCH_BYTES:
            raise Oversized(
                f"{checkpoint.log}: the batch of records has {size_of(records)} bytes; the limit is {BATCH_BYTES}"
            )
        with self.transaction():
            history = self.history(checkpoint.log)
            if self.fork(checkpoint.log) is not None:
                raise Forked(f"{checkpoint.log}: its author signed two histories")
            if start > history.size:
                raise WrongHistory(
                    f"{checkpoint.log}: the received records start at {start}, but only {history.size} are known"
                )
            stored_size = history.size
            new = records[history.size - start :]
            if not new:
                return 0
            used = self._query_int("SELECT bytes FROM log WHERE name = ?", checkpoint.log)
            if used + size_of(new) > MAX_LOG_BYTES or (not stored_size and len(self.logs()) >= MAX_LOGS):
                raise NoRoom(f"{checkpoint.log}: {len(new)} more records would exceed the storage limit")
            for data in new:
                signer = history.signer
                history.append(data)
                # An invalid rotation would cost every reader of the log a signature check.
                if is_rotation(data) and history.signer == signer:
                    raise WrongHistory(f"{checkpoint.log}: record {history.size} is not a valid key rotation")
            history.check(checkpoint)
            self._write(history, stored_size, new, checkpoint)
            return len(new)

    def keep_fork(self, fork: Fork) -> bool:
        """Store a proof that an author signed two histories, after which its log accepts no more copied records.

        Return False if the log is unknown or already has such a proof.

        Raises
        ------
        WrongHistory, BadSignature
            The proof is invalid.
        """
        log = fork.later.log
        if log not in self.logs() or self.fork(log) is not None:
            return False
        fork.check(self.signers(log))
        self._database.execute("UPDATE log SET fork = ? WHERE name = ?", (pack_fork(fork), log))
        return True

    def keep_cosignature(self, seen: Cosignature) -> bool:
        """Store a witness's newest cosignature. Return False if it is old, invalid or of an unknown checkpoint."""
        stored_size = self._query_int(
            "SELECT max(size) FROM cosignature WHERE log = ? AND witness = ?", seen.log, seen.witness
        )
        signed = self.checkpoint_at(seen.log, seen.size)
        if seen.size <= stored_size or signed is None or signed.root != seen.root or not seen.is_signed:
            return False
        row = (seen.log, seen.witness, seen.size, seen.root, seen.time, seen.signature)
        self._database.execute("REPLACE INTO cosignature VALUES (?, ?, ?, ?, ?, ?)", row)
        return True

    # --- reading

    def logs(self) -> list[str]:
        """Return the did:keys that name the stored logs, the agent's own first."""
        return [name for (name,) in self._database.execute("SELECT name FROM log ORDER BY own DESC, name")]

    def history(self, log: str) -> History:
        """Return a log's current state, which is empty for an unknown log."""
        history = History(log)
        query = "SELECT size, nodes, signer, rotation FROM log WHERE name = ?"
        row = self._database.execute(query, (log,)).fetchone()
        if row is not None:
            size, nodes, history.signer, history.rotation = row
            hashes = [nodes[offset : offset + HASH_BYTES] for offset in range(0, len(nodes), HASH_BYTES)]
            history.tree = Tree.restored(size, hashes)
        return history

    def records(self, log: str, start: int = 0, end: int = 1 << 62) -> list[bytes]:
        """Return the records of a log from `start` up to `end`."""
        query = "SELECT data FROM record WHERE log = ? AND place >= ? AND place < ? ORDER BY place"
        return [data for (data,) in self._database.execute(query, (log, start, end))]

    def checkpoints(self, log: str, start: int, most: int) -> list[Checkpoint]:
        """Return up to `most` of a log's checkpoints that cover more than `start` records, shortest first."""
        query = "SELECT log, size, root, signature FROM checkpoint WHERE log = ? AND size > ? ORDER BY size LIMIT ?"
        return [Checkpoint(*row) for row in self._database.execute(query, (log, start, most))]

    def cosignatures(self, log: str) -> list[Cosignature]:
        """Return the newest statement of every witness of a log."""
        query = (
            "SELECT log, size, root, witness, time, signature FROM cosignature WHERE log = ? ORDER BY witness"
        )
        return [Cosignature(*row) for row in self._database.execute(query, (log,))]

    def fork(self, log: str) -> Fork | None:
        """Return the proof that the log's author signed two histories, if there is one."""
        row = self._database.execute("SELECT fork FROM log WHERE name = ?", (log,)).fetchone()
        return None if row is None or row[0] is None else unpack_fork(row[0])

    def checkpoint_at(self, log: str, size: int) -> Checkpoint | None:
        """Return the log's checkpoint that covers exactly `size` records, or None if none is stored."""
        query = "SELECT log, size, root, signature FROM checkpoint WHERE log = ? AND size = ?"
        row = self._database.execute(query, (log, size)).fetchone()
        return None if row is None else Checkpoint(*row)

    def root_at(self, log: str, size: int) -> bytes:
        """Return a log's root at a size up to the current one. Replays the log if no checkpoint has that size."""
        signed = self.checkpoint_at(log, size)
        if signed is not None:
            return signed.root
        tree = Tree()
        for data in self.records(log, 0, size):
            tree.append(leaf_hash(data))
        return tree.root

    def signers(self, log: str) -> set[str]:
        """Return all did:keys that have been a log's signing key."""
        history = History(log)
        keys = {log}
        query = "SELECT data FROM record WHERE log = ? AND length(data) BETWEEN 196 AND 256 ORDER BY place"
        for (data,) in self._database.execute(query, (log,)):
            if is_rotation(data):
                history.append(data)
                keys.add(history.signer)
        return keys

    # --- neighbours' holdings

    def holdings_of(self, peer: str) -> bytes:
        """Return the serialized sizes and roots of the logs that a neighbour last reported, or empty bytes."""
        row = self._database.execute("SELECT holdings FROM peer WHERE name = ?", (peer,)).fetchone()
        return b"" if row is None else bytes(row[0])

    def keep_holdings(self, peer: str, holdings: bytes) -> None:
        """Replace a neighbour's last reported log sizes and roots, serialized by `wire.pack_holdings`."""
        self._database.execute("REPLACE INTO peer VALUES (?, ?)", (peer, holdings))

    # --- internals

    def _write(self, history: History, start: int, records: Sequence[bytes], checkpoint: Checkpoint) -> None:
        """Insert records from index `start` with their checkpoint, and store `history` as the log's new state.

        Creates the log if it is new. Nothing is verified, and the caller holds a transaction.
        """
        rows = ((history.log, start + offset, data) for offset, data in enumerate(records))
        self._database.executemany("INSERT INTO record VALUES (?, ?, ?)", rows)
        row = (checkpoint.log, checkpoint.size, checkpoint.root, checkpoint.signature)
        self._database.execute("REPLACE INTO checkpoint VALUES (?, ?, ?, ?)", row)
        state = (history.size, b"".join(history.tree.nodes), history.signer, history.rotation)
        self._database.execute(
            "INSERT INTO log VALUES (?1, 0, ?2, ?6, ?3, ?4, ?5, NULL) ON CONFLICT (name) DO UPDATE SET "
            "size = ?2, bytes = bytes + ?6, nodes = ?3, signer = ?4, rotation = ?5",
            (history.log, *state, size_of(records)),
        )

    def _prepare_database(self) -> None:
        """Create the tables in an empty file, and enable full syncing. Raises LedgerError for another format."""
        if not self._query_int("SELECT count(*) FROM sqlite_master"):
            self._database.execute("PRAGMA journal_mode = WAL")
            self._database.executescript(f"BEGIN IMMEDIATE; {SCHEMA} COMMIT;")
        elif self._query_int("PRAGMA user_version") != FORMAT or not has_schema(self._database):
            raise LedgerError(f"{self.path}: not a ledger of format {FORMAT}")
        self._database.execute("PRAGMA synchronous = FULL")

    def _open_own_log(self, rotations: bytes) -> str:
        """Create the agent's log, or find it and record any new key rotations. Return the did:key that names it.

        Raises LedgerError if the `rotations` do not lead from the log's key to this agent's.
        """
        row = self._database.execute("SELECT name, signer, rotation FROM log WHERE own = 1").fetchone()
        if row is None:
            self._database.execute(
                "INSERT INTO log VALUES (?, 1, 0, 0, x'', ?, 0, NULL)", (self.did, self.did)
            )
            return self.did
        name, signer, counter = row
        self.log = str(name)
        if signer != self.did:
            steps = follow(signer, read_rotations(rotations), counter)
            if not steps or steps[-1].new != self.did:
                raise LedgerError(
                    f"{self.path}: the ledger belongs to {signer}, but this agent's key is {self.did}"
                )
            self.append([encode(RotationRecord(step.data)) for step in steps])
        return self.log

    def _query_int(self, query: str, *values: object) -> int:
        """Return the first column of a query's first row as an integer, or 0 for no row or NULL."""
        row = self._database.execute(query, values).fetchone()
        return int(row[0] or 0) if row else 0


def size_of(records: Sequence[bytes]) -> int:
    """Estimate the bytes that records take on disk."""
    return sum(map(len, records)) + ROW_BYTES * len(records)
