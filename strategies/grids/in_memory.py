"""A grid that delivers messages to local worker processes, without Flower's processes.

Strategies see the semantics of Flower's in-memory grid: each message gets an id and one reply, which is an error if
its handler raised, and nothing is delivered after its time-to-live. A node's messages are handled in order, each by
any free worker.

A worker that dies is replaced and its message retried, which is safe because requests are idempotent. After
`ATTEMPTS` attempts, the reply is an error.
"""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from logging import WARNING
from typing import Protocol
from uuid import uuid4

from flwr.app import Error, Message
from flwr.common import log

from clients.flower_patches.portable import (
    SUPERLINK_NODE_ID,
    ErrorCode,
    Run,
    set_message_id,
    set_task_identity,
)
from clients.protocol.content import from_bytes, to_bytes
from strategies.grids.wrapper import OurGrid

ATTEMPTS = 3
WAKE_SECONDS = 1.0  # interval between checks for expired messages
RUN = 1  # the id of this process's only run
FIRST_NODE = SUPERLINK_NODE_ID + 1


class Worker(Protocol):
    """A process that handles one message at a time."""

    def ask(self, node: int, kind: str, content: bytes) -> tuple[bool, bytes]:
        """Return (True, reply content) or (False, error text). Raises OSError if the worker has died."""
        ...

    def close(self) -> None: ...


@dataclass(eq=False)
class _Job:
    """A pending message. `reply` is None until it is answered."""

    message: Message
    node: int
    reply: Message | None = None

    @property
    def expired(self) -> bool:
        metadata = self.message.metadata
        return time.time() > metadata.created_at + metadata.ttl


class InMemoryGrid(OurGrid):
    """A grid backed by a pool of worker processes.

    Parameters
    ----------
    nodes : the number of nodes, all of which are always connected
    workers : the number of messages handled concurrently
    hire : starts a worker
    """

    def __init__(self, nodes: int, workers: int, hire: Callable[[], Worker]) -> None:
        set_task_identity(RUN, SUPERLINK_NODE_ID)
        self._run = Run.create_empty(RUN)
        self._nodes = range(FIRST_NODE, FIRST_NODE + nodes)
        self._start_worker = hire
        self._jobs: dict[str, _Job] = {}  # by message id, in push order, until the reply is pulled
        self._waiting: list[_Job] = []
        self._busy: set[int] = set()  # nodes
        self._closed = False
        self._condition = threading.Condition()  # guards all of these
        self._threads = [
            threading.Thread(target=self._run_worker, daemon=True) for _ in range(min(workers, nodes))
        ]
        for thread in self._threads:
            thread.start()

    def get_node_ids(self) -> Iterable[int]:
        return list(self._nodes)

    def push_messages(self, messages: Iterable[Message]) -> Iterable[str]:
        """Queue messages and return their ids. Raises ValueError for an unknown node."""
        message_ids = []
        with self._condition:
            for message in messages:
                node = message.metadata.dst_node_id
                if node not in self._nodes:
                    raise ValueError(f"cannot send to unknown node {node}; must be one of {self._nodes}")
                message_id = str(uuid4())
                set_message_id(message, message_id)
                self._jobs[message_id] = _Job(message, node)
                self._waiting.append(self._jobs[message_id])
                message_ids.append(message_id)
            self._condition.notify_all()
        return message_ids

    def pull_messages(self, message_ids: Iterable[str]) -> Iterable[Message]:
        """Return the available replies in the order of their messages. An expired message gets an error reply."""
        wanted = set(message_ids)
        with self._condition:
            return self._pull(wanted)

    def send_and_receive(
        self, messages: Iterable[Message], *, timeout: float | None = None
    ) -> Iterable[Message]:
        """Send messages and return the replies that arrive within `timeout` seconds."""
        wanted = set(self.push_messages(messages))
        deadline = None if timeout is None else time.monotonic() + timeout
        replies: list[Message] = []
        with self._condition:
            while True:
                new = self._pull(wanted)
                replies += new
                wanted -= {reply.metadata.reply_to_message_id for reply in new}
                left = None if deadline is None else deadline - time.monotonic()
                if not wanted or (left is not None and left <= 0):
                    return replies
                self._condition.wait(WAKE_SECONDS if left is None else min(left, WAKE_SECONDS))

    def set_run(self, run: Run) -> None:
        self._run = run

    @property
    def run(self) -> Run:
        return self._run

    def close(self) -> None:
        """Stop starting jobs, and shut down the idle workers."""
        with self._condition:
            self._closed = True
            self._condition.notify_all()

    def _pull(self, wanted: set[str]) -> list[Message]:
        """Remove and return the wanted messages' replies, with errors for expired ones. The caller holds the lock."""
        replies = []
        for name in [name for name in self._jobs if name in wanted]:
            job = self._jobs[name]
            if job.reply is None and job.expired:
                job.reply = _build_error_reply(
                    job, ErrorCode.MESSAGE_UNAVAILABLE, "the message's time-to-live expired"
                )
            if job.reply is not None:
                replies.append(job.reply)
                del self._jobs[name]
        return replies

    def _run_worker(self) -> None:
        """Process jobs with one worker until the grid is closed."""
        worker: Worker | None = None
        while (job := self._claim_job()) is not None:
            worker, reply = self._run_job(worker, job)
            with self._condition:
                self._busy.discard(job.node)
                if job.reply is None:
                    job.reply = reply
                self._condition.notify_all()
        if worker is not None:
            worker.close()

    def _claim_job(self) -> _Job | None:
        """Wait for the oldest unexpired job of an idle node, and mark that node busy. Return None once closed."""
        with self._condition:
            while not self._closed:
                self._waiting = [job for job in self._waiting if not job.expired]
                for job in self._waiting:
                    if job.node not in self._busy:
                        self._waiting.remove(job)
                        self._busy.add(job.node)
                        return job
                self._condition.wait()
        return None

    def _run_job(self, worker: Worker | None, job: _Job) -> tuple[Worker | None, Message]:
        """Run a job, starting or replacing the worker as needed. Return the live worker, if any, and the reply.

        The reply is an error if the handler raised, or `ATTEMPTS` workers died.
        """
        kind = job.message.metadata.message_type
        content = to_bytes(job.message.content)
        reason = ""
        for _ in range(ATTEMPTS):
            try:
                worker = worker or self._start_worker()
                answered, body = worker.ask(job.node - FIRST_NODE, kind, content)
            except OSError as error:
                reason = f"a worker process died while handling the message ({error})"
                log(WARNING, "node %d, %s: %s", job.node, kind, reason)
                if worker is not None:
                    worker.close()
                worker = None
                continue
            if answered:
                return worker, Message(from_bytes(body), reply_to=job.message)
            return worker, _build_error_reply(
                job, ErrorCode.CLIENT_APP_RAISED_EXCEPTION, body.decode(errors="replace")
            )
        return None, _build_error_reply(job, ErrorCode.CLIENT_APP_CRASHED, reason)


def _build_error_reply(job: _Job, code: int, reason: str) -> Message:
    return Message(Error(code, reason), reply_to=job.message)
