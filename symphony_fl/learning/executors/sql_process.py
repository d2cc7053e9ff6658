"""The parent side of the SQL worker: one persistent process, started on demand and killed at a query's deadline.

Starting a worker costs about 60 ms of CPU and a query about 0.1 ms, so the worker is reused. It must open its
database files before confining itself, so a new or modified file restarts it. Script databases are sent with
their first query.

If the worker exits, it is restarted and the query is retried once. The cause may be unrelated, such as its
lifetime CPU limit or the end of the thread that started it; if the query killed it, the retry fails too. A
worker that times out or sends a malformed reply is killed, and the query fails.

Thread-safe: queries are serialized. A forked child detaches from its parent's worker and starts its own.
"""

from __future__ import annotations

import atexit
import json
import os
import select
import subprocess
import threading
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from symphony_fl.learning.executors.process import START_SECONDS, SandboxError, end, read_layers, start
from symphony_fl.learning.executors.sql_functions import Cell
from symphony_fl.learning.executors.sql_guard import COLUMNS, Row, Rows, SqlError, SqlLimits

GRACE_SECONDS = 0.5  # added to a query's timeout, for a clean error or the transfer of its rows
_MAIN = "from symphony_fl.learning.executors.sql_worker import main; main()"
_FILES = 200  # maximum open files per worker
_SCRIPTS = 64
_HELLO_BYTES = 4096
_REASONS = frozenset(("forbidden", "time", "memory", "too_large", "invalid"))


@dataclass(frozen=True)
class File:
    """The identity of a database file when it was opened. A file that has since changed is reopened."""

    path: Path
    inode: int
    changed: int
    size: int

    @classmethod
    def at(cls, path: Path) -> File:
        """Read a file's current identity. Raise FileNotFoundError if it does not exist."""
        if not path.is_file():
            raise FileNotFoundError(f"database {path}: no such file")
        status = path.stat()
        return cls(path.resolve(), status.st_ino, status.st_mtime_ns, status.st_size)


class SqlProcess:
    """Runs queries in a confined process."""

    def __init__(self) -> None:
        self.renew()

    def renew(self) -> None:
        """Reset to the state without a worker. This does not kill it, so a forked child can call it."""
        self._lock = threading.Lock()
        self._process: subprocess.Popen[bytes] | None = None
        self._files: list[File] = []  # the worker's files, most recently used last
        self._keys: dict[File, int] = {}
        self._scripts: list[int] = []  # keys of the worker's script databases
        self._forget: list[int] = []

    def let_go(self) -> None:
        """Detach a forked child from the parent's worker: close the inherited pipes and reset the state.

        The worker then still exits with the parent.
        """
        if self._process is not None:
            for pipe in (self._process.stdin, self._process.stdout):
                if pipe is not None:
                    pipe.close()
            self._process.returncode = 0  # not this process's child
        self.renew()

    def close(self) -> None:
        """End the worker; the next query starts another."""
        if self._process is not None:
            end(self._process)
        self._process = None
        self._scripts = []
        self._forget = []

    def hold(self, files: Sequence[File]) -> None:
        """Register files for the worker to open at its next start, and kill the current worker if any is new.

        Only the latest `_FILES` files stay registered.
        """
        with self._lock:
            if not set(files) <= set(self._files):
                self.close()
                paths = {file.path for file in files}
                others = [file for file in self._files if file.path not in paths]
                self._files = [*others, *files][-_FILES:]

    def forget(self, script: int) -> None:
        """Have the worker drop the in-memory database with the key ``script`` at its next query."""
        with self._lock:
            if script in self._scripts:
                self._scripts.remove(script)
                self._forget.append(script)

    def query(
        self, source: File | str, script: int, sql: str, limits: SqlLimits, backwards: bool
    ) -> list[Row]:
        """Run one SELECT in the worker and return all rows, retrying once if the worker exits.

        ``source`` is a file, or the SQL script of an in-memory database that the worker caches under the key
        ``script``. ``backwards`` reverses the scan order of unordered rows.

        Raises
        ------
        SqlError
            See sql_guard.py. The reason is also `time` if the worker had to be killed, and `died` if it
            exited.
        SandboxError
            No worker can be started or confined.
        """
        with self._lock:
            for last in (False, True):
                worker = self._ensure_worker(source)
                try:
                    return self._send_query(
                        worker, self._build_request(source, script, sql, limits, backwards), limits
                    )
                except EOFError, BrokenPipeError:
                    self.close()
                    if last:
                        raise SqlError("died", "the SQL worker exited while running the query") from None
        raise AssertionError

    def _ensure_worker(self, source: File | str) -> subprocess.Popen[bytes]:
        """Return the worker, starting one if there is none or if it has not opened the file."""
        if isinstance(source, File) and self._files[-1:] != [source]:
            if source in self._files:
                self._files.remove(source)
            elif self._process is not None:
                self.close()
            self._files = [*[file for file in self._files if file.path != source.path][-_FILES + 1 :], source]
        if self._process is None:
            self._process = start(_MAIN)
            try:
                self._handshake(self._process)
            except BaseException:
                self.close()
                raise
        return self._process

    def _handshake(self, worker: subprocess.Popen[bytes]) -> None:
        """Send a new worker the files to open, and wait until it is confined. Raises SandboxError otherwise."""
        for pipe in (worker.stdin, worker.stdout):
            assert pipe is not None
            os.set_blocking(pipe.fileno(), False)
        self._keys = {file: -1 - index for index, file in enumerate(self._files)}
        deadline = time.monotonic() + START_SECONDS
        try:
            _send(worker, {"files": [str(file.path) for file in self._files]}, deadline)
            read_layers(_receive(worker, _HELLO_BYTES, deadline))
        except EOFError, BrokenPipeError, ValueError:
            raise SandboxError("the sandbox process exited before it was ready") from None
        except TimeoutError:
            raise SandboxError(f"the sandbox process did not start within {START_SECONDS:g} s") from None

    def _build_request(
        self, source: File | str, script: int, sql: str, limits: SqlLimits, backwards: bool
    ) -> dict[str, Any]:
        """Return a query's message, with the script if the worker lacks it and the keys of databases to drop.

        Updates the record of the worker's databases, evicting the least recently used beyond `_SCRIPTS`.
        The arguments are those of `query`; ``backwards`` reverses the scan order of unordered rows.
        """
        is_loaded = isinstance(source, File) or script in self._scripts
        if not isinstance(source, File):
            self._scripts = [key for key in self._scripts if key != script] + [script]
            self._forget += self._scripts[:-_SCRIPTS]
            del self._scripts[:-_SCRIPTS]
        forget = self._forget
        self._forget = []
        return {
            "database": self._keys[source] if isinstance(source, File) else script,
            "script": None if is_loaded else source,
            "forget": forget,
            "sql": sql,
            "backwards": backwards,
            "limits": list(vars(limits).values()),
        }

    def _send_query(
        self, worker: subprocess.Popen[bytes], request: dict[str, Any], limits: SqlLimits
    ) -> list[Row]:
        """Send a request and return the reply's rows. Raises SqlError if the query fails.

        A timeout, a malformed reply or any other exception also kills the worker.
        """
        # In JSON, an emoji takes 12 bytes, and a cell without text at most 24. Column names have 100 characters.
        max_bytes = 1024 + 12 * limits.result_bytes + COLUMNS * (4 * limits.rows + 1204)
        deadline = time.monotonic() + limits.seconds + GRACE_SECONDS
        try:
            _send(worker, request, deadline)
            return _read_answer(_receive(worker, max_bytes, deadline), limits)
        except TimeoutError:
            self.close()
            raise SqlError(
                "time", f"the query timed out after {limits.seconds:g} s, and the SQL worker was killed"
            ) from None
        except SqlError as error:
            if error.reason == "died":
                self.close()
            raise
        except BaseException:  # after a signal, the pending reply would be mistaken for the next query's
            self.close()
            raise


def _read_answer(body: bytes, limits: SqlLimits) -> list[Row]:
    """Parse and validate a reply's rows, which are untrusted because the worker may be compromised.

    `body` is the worker's JSON object, with `rows` or with `error` and `detail`.

    Raises
    ------
    SqlError
        The worker reported an error, or sent a malformed reply (`died`).
    """
    try:
        message = json.loads(body)
        if "error" in message and message["error"] in _REASONS:
            raise SqlError(message["error"], str(message["detail"])[:200])
        rows = Rows(tuple(map(_decode_cell, row)) for row in message["rows"])
        rows.columns = tuple(map(str, message.get("columns", ())))
    except SqlError:
        raise
    except ValueError, TypeError, KeyError, RecursionError, MemoryError:
        raise SqlError("died", "the SQL worker returned a malformed result") from None
    if len(rows) > limits.rows:
        raise SqlError("died", f"the SQL worker returned too many rows ({len(rows)})")
    return rows


def _decode_cell(value: Any) -> Cell:
    """Convert a reply's JSON value to a cell, with `{"hex": ...}` as bytes. Raises TypeError for other types."""
    if isinstance(value, dict):
        return bytes.fromhex(value["hex"])
    if value is not None and type(value) not in (int, float, str):
        raise TypeError
    cell: Cell = value
    return cell


def _send(worker: subprocess.Popen[bytes], message: dict[str, Any], deadline: float) -> None:
    """Send one frame. Raise TimeoutError at the deadline, or BrokenPipeError if the worker has exited."""
    assert worker.stdin is not None
    body = json.dumps(message).encode()
    view = memoryview(len(body).to_bytes(4, "big") + body)
    while view:
        try:
            view = view[os.write(worker.stdin.fileno(), view) :]
        except BlockingIOError:
            _wait_ready(worker.stdin.fileno(), select.POLLOUT, deadline)


def _receive(worker: subprocess.Popen[bytes], max_bytes: int, deadline: float) -> bytes:
    """Receive exactly one frame and return its body.

    Raises
    ------
    TimeoutError
        The deadline passed.
    EOFError
        The process has ended.
    SqlError
        With reason `died`, if the frame exceeds ``max_bytes`` or is followed by more data.
    """
    assert worker.stdout is not None
    buffer = bytearray()
    frame_size = 4
    while len(buffer) < frame_size:
        _wait_ready(worker.stdout.fileno(), select.POLLIN, deadline)
        chunk = os.read(worker.stdout.fileno(), 1 << 16)
        if not chunk:
            raise EOFError
        buffer += chunk
        if frame_size == 4 and len(buffer) >= 4:
            frame_size += int.from_bytes(buffer[:4], "big")
        if max(frame_size, len(buffer)) > max_bytes or len(buffer) > max(4, frame_size):
            raise SqlError("died", f"the SQL worker returned too many bytes ({max(frame_size, len(buffer))})")
    return bytes(buffer[4:])


def _wait_ready(descriptor: int, event: int, deadline: float) -> None:
    """Wait until a pipe is ready, or raise TimeoutError at the deadline."""
    poll = select.poll()
    poll.register(descriptor, event)
    if not poll.poll(max(0.0, deadline - time.monotonic()) * 1000):
        raise TimeoutError


PROCESS = SqlProcess()
"""The process-wide instance."""

atexit.register(PROCESS.close)
os.register_at_fork(after_in_child=PROCESS.let_go)
