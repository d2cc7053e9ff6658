"""A ledger on disk: the agent's own log, copies of others' logs, and what is known about them, in one SQLite file.

Records are only ever added. Each addition is one transaction in SQLite's write-ahead log with full synchronisation.
Once `append` returns, the records survive a kill and a power cut, and none is there by half. The file keeps the state
of every log's Merkle tree, so adding takes the same time however long a log is; `audit.py` trusts none of that.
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
"""Of records that are added at once, each with `ROW_BYTES` more: they travel in one message."""
MAX_LOGS = 1024
MAX_LOG_BYTES = 64 << 20
"""Of records copied from one other agent, each with `ROW_BYTES` more."""
ROW_BYTES = 128


class LedgerError(LocalError, RuntimeError):
    """A ledger that cannot be read, or must not be written; the message names the file and what is wrong."""


class Ledger:
    """An agent's ledger, held open.

    Parameters
    ----------
    path : the file, made when it is not there; SQLite keeps `-wal` and `-shm` beside it while it is open.
    private_key : the agent's, 32 raw bytes.
    rotations : the agent's changes of keys; those that the log does not know yet are recorded now.

    Raises
    ------
    LedgerError
        The file is no ledger, is damaged, or holds the log of a key that did not sign over to this one.
    """

    def __init__(self, path: Path, private_key: bytes, rotations: bytes = b"") -> None:
        self.path = path
        self._key = private_key
        self.did = did_from_public_key(public_key_of(private_key))
        self._database = sqlite3.connect(path, isolation_level=None)  # transactions are begun explicitly
        try:
            self._open()
            with self.transaction():
                self.log = self._own_log(rotations)  # did:key that names the agent's own log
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
        """All that is written in this block is on disk at its end, or none of it. Blocks may be nested."""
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
            A record that others would refuse, or more than `BATCH_BYTES` at once, which no message could carry.
        """
        if any(len(data) > RECORD_LIMIT for data in records):
            raise ValueError(f"a record has {max(map(len, records))} bytes; the limit is {RECORD_LIMIT}")
        if size_of(records) > BATCH_BYTES:
            raise ValueError(f"the batch of records has {size_of(records)} bytes; the limit is {BATCH_BYTES}")
        with self.transaction():
            return self._append(records)

    def append_once(self, record: bytes, place: int) -> None:
        """Add a record that was made when the own log had `place` records, unless it is there already.

        Raises
        ------
        LedgerError
            The log has become shorter since: signing on would fork it.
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
        history = self.history(self.log)
        start = history.size
        for data in records:
            history.append(data)
        checkpoint = sign_checkpoint(self._key, self.log, history.size, history.tree.root)
        self._write(history, start, records, checkpoint)
        return checkpoint

    # --- copies of others' logs

    def extend(self, start: int, records: Sequence[bytes], checkpoint: Checkpoint) -> int:
        """Continue the copy of a log by records that its author signed; returns how many were new.

        Parameters
        ----------
        start : records of the log before these.

        Raises
        ------
        Refusal
            WrongHistory, BadSignature: not what the author signed, or not next. Forked: the author signed two
            histories. NoRoom: as many logs, or bytes of one, as are kept. Oversized: no message could pass them on.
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
            known, new = history.size, records[history.size - start :]
            if not new:
                return 0
            used = self._number("SELECT bytes FROM log WHERE name = ?", checkpoint.log)
            if used + size_of(new) > MAX_LOG_BYTES or (not known and len(self.logs()) >= MAX_LOGS):
                raise NoRoom(f"{checkpoint.log}: {len(new)} more records would exceed the storage limit")
            for data in new:
                signer = history.signer
                history.append(data)
                if (
                    is_rotation(data) and history.signer == signer
                ):  # each would cost every reader of the log time
                    raise WrongHistory(f"{checkpoint.log}: record {history.size} is not a valid key rotation")
            history.check(checkpoint)
            self._write(history, known, new, checkpoint)
            return len(new)

    def keep_fork(self, fork: Fork) -> bool:
        """Keep the proof that an author signed two histories; False if one is kept already.

        Raises
        ------
        Refusal
            It proves nothing about a log that is known here.
        """
        log = fork.later.log
        if log not in self.logs() or self.fork(log) is not None:
            return False
        fork.check(self.signers(log))
        self._database.execute("UPDATE log SET fork = ? WHERE name = ?", (pack_fork(fork), log))
        return True

    def keep_cosignature(self, seen: Cosignature) -> bool:
        """Keep a witness's newest statement about a log; False if it says nothing new, or is about no checkpoint that
        is known here."""
        known = self._number(
            "SELECT max(size) FROM cosignature WHERE log = ? AND witness = ?", seen.log, seen.witness
        )
        signed = self.checkpoint_at(seen.log, seen.size)
        if seen.size <= known or signed is None or signed.root != seen.root or not seen.is_signed:
            return False
        row = (seen.log, seen.witness, seen.size, seen.root, seen.time, seen.signature)
        self._database.execute("REPLACE INTO cosignature VALUES (?, ?, ?, ?, ?, ?)", row)
        return True

    # --- reading

    def logs(self) -> list[str]:
        """The did:keys that name the logs held here, the agent's own first."""
        return [name for (name,) in self._database.execute("SELECT name FROM log ORDER BY own DESC, name")]

    def history(self, log: str) -> History:
        """Where a log stands; an empty history for one that is not held here."""
        history = History(log)
        query = "SELECT size, nodes, signer, rotation FROM log WHERE name = ?"
        row = self._database.execute(query, (log,)).fetchone()
        if row is not None:
            size, nodes, history.signer, history.rotation = row
            pieces = [nodes[at : at + HASH_BYTES] for at in range(0, len(nodes), HASH_BYTES)]
            history.tree = Tree.restored(size, pieces)
        return history

    def records(self, log: str, start: int = 0, end: int = 1 << 62) -> list[bytes]:
        """The records of a log from `start` up to `end`."""
        query = "SELECT data FROM record WHERE log = ? AND place >= ? AND place < ? ORDER BY place"
        return [data for (data,) in self._database.execute(query, (log, start, end))]

    def checkpoints(self, log: str, start: int, most: int) -> list[Checkpoint]:
        """What the author signed of a log beyond its first `start` records: the `most` shortest, in order."""
        query = "SELECT log, size, root, signature FROM checkpoint WHERE log = ? AND size > ? ORDER BY size LIMIT ?"
        return [Checkpoint(*row) for row in self._database.execute(query, (log, start, most))]

    def cosignatures(self, log: str) -> list[Cosignature]:
        """The newest statement of every witness of a log."""
        query = (
            "SELECT log, size, root, witness, time, signature FROM cosignature WHERE log = ? ORDER BY witness"
        )
        return [Cosignature(*row) for row in self._database.execute(query, (log,))]

    def fork(self, log: str) -> Fork | None:
        """The proof that the log's author signed two histories, if there is one."""
        row = self._database.execute("SELECT fork FROM log WHERE name = ?", (log,)).fetchone()
        return None if row is None or row[0] is None else unpack_fork(row[0])

    def checkpoint_at(self, log: str, size: int) -> Checkpoint | None:
        """What the author signed at that size, if that is known here."""
        query = "SELECT log, size, root, signature FROM checkpoint WHERE log = ? AND size = ?"
        row = self._database.execute(query, (log, size)).fetchone()
        return None if row is None else Checkpoint(*row)

    def root_at(self, log: str, size: int) -> bytes:
        """The root that the log's tree had at that size, which is at most the present one. Reads the log where there is
        no checkpoint."""
        signed = self.checkpoint_at(log, size)
        if signed is not None:
            return signed.root
        tree = Tree()
        for data in self.records(log, 0, size):
            tree.append(leaf_hash(data))
        return tree.root

    def signers(self, log: str) -> set[str]:
        """The did:keys that have spoken for a log."""
        history, found = History(log), {log}
        query = "SELECT data FROM record WHERE log = ? AND length(data) BETWEEN 196 AND 256 ORDER BY place"
        for (data,) in self._database.execute(query, (log,)):
            if is_rotation(data):
                history.append(data)
                found.add(history.signer)
        return found

    # --- what neighbours hold

    def holdings_of(self, peer: str) -> bytes:
        """What `keep_holdings` was last given for a neighbour."""
        row = self._database.execute("SELECT holdings FROM peer WHERE name = ?", (peer,)).fetchone()
        return b"" if row is None else bytes(row[0])

    def keep_holdings(self, peer: str, holdings: bytes) -> None:
        """Remember what a neighbour said that it holds."""
        self._database.execute("REPLACE INTO peer VALUES (?, ?)", (peer, holdings))

    # --- inside

    def _write(self, history: History, start: int, records: Sequence[bytes], checkpoint: Checkpoint) -> None:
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

    def _open(self) -> None:
        if not self._number("SELECT count(*) FROM sqlite_master"):
            self._database.execute("PRAGMA journal_mode = WAL")
            self._database.executescript(f"BEGIN IMMEDIATE; {SCHEMA} COMMIT;")
        elif self._number("PRAGMA user_version") != FORMAT or not has_schema(self._database):
            raise LedgerError(f"{self.path}: not a ledger of format {FORMAT}")
        self._database.execute("PRAGMA synchronous = FULL")

    def _own_log(self, rotations: bytes) -> str:
        """Found the agent's log, or find it and bring its key up to date."""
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

    def _number(self, query: str, *values: object) -> int:
        row = self._database.execute(query, values).fetchone()
        return int(row[0] or 0) if row else 0


def size_of(records: Sequence[bytes]) -> int:
    """Bytes that records take on disk, roughly."""
    return sum(map(len, records)) + ROW_BYTES * len(records)
