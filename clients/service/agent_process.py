"""The agent process: it runs next to a device's SuperNode and owns the model, the state and the memory.

    python -m clients.service.agent_process --device FOLDER --number N

    FOLDER/key, peers.json    the agent's identity and the keys that its owner pinned
    FOLDER/bindings.json      the owner's data and reward functions, written by `symphony up`
    FOLDER/resources.json     the owner's threads, memory budget and accelerator, likewise
    FOLDER/control.json       the owner's pause, CPU share and self-play settings
    FOLDER/data/              the validated copies of the owner's data files
    FOLDER/run-invitation     an invitation to an autonomous run, until it is used
    FOLDER/self-play/         the results of training between runs
    FOLDER/homes/<run>/       one state directory per run (`homes.py`, `home.py`)
    FOLDER/agent.sock         where the ClientApp delivers messages (`frames.py`)

If a run's agents exchange messages directly, neighbours also reach it over QUIC (`endpoint.py`). With
`requests` they have it answer requests, and FOLDER/agent.sock takes those of the device's user
(`symphony_fl/edge/society.py`).

All work runs in the main thread, in the order that `scheduler.py` decides. Other threads only carry frames,
so a health check is answered even during training. SIGTERM and SIGKILL abandon the round in progress; the
state on disk is always that of the last completed round.
"""

from __future__ import annotations

import argparse
import json
import os
import queue
import select
import signal
import socket
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import partial
from logging import ERROR, INFO, WARNING
from pathlib import Path
from types import FrameType
from typing import Any

from flwr.common import log

from clients.home.founding import HomeError
from clients.protocol.autonomy import PROBLEM, STOP, SYNC
from clients.protocol.content import from_bytes, to_bytes
from clients.protocol.messages import CONFIG
from clients.service import scheduler
from clients.service.invited import found_run
from clients.service.owner_settings import apply_settings
from clients.transport.request_service import RequestServiceError
from symphony_fl import __version__
from symphony_fl.config.allowed import Allowed
from symphony_fl.edge.frames import ERROR as REFUSED
from symphony_fl.edge.frames import (
    HEALTH,
    OK,
    FrameError,
    check_peer,
    check_place,
    receive_body,
    receive_head,
    send_frame,
)
from symphony_fl.edge.membership import FOUND, REVOKE
from symphony_fl.edge.society import EVENT, USER_WORDS, answer_user
from symphony_fl.errors import new_reference, printable, told
from symphony_fl.mesh.endpoint import Endpoint, open_device_endpoint
from symphony_fl.refusals import Refusal
from symphony_fl.storage.folders import locked

CONNECTIONS = 8  # connections whose messages are handled concurrently
ASKING = 40  # concurrent requests from this device's user
OPEN = 64  # connections in all
HEAD_SECONDS = 2.0  # timeout for a frame's header
FRAME_SECONDS = 60.0  # timeout for sending or receiving a chunk of a frame
LOCK_SECONDS = 10.0  # the previous process may still be exiting
LOOK_SECONDS = 1.0  # between two checks whether the requester is still connected
ROUND_MESSAGES = ("train", "evaluate")


@dataclass
class Request:
    """A message for the working thread, with a queue for its reply: (word, body)."""

    kind: str
    body: bytes
    gone: bool = False
    answer: queue.Queue[tuple[str, bytes]] = field(default_factory=lambda: queue.Queue(1))
    connection: socket.socket | None = None

    def is_abandoned(self) -> bool:
        """Return whether the requester has disconnected. It sends one frame, so a readable connection has ended."""
        if self.gone or self.connection is None:
            return self.gone
        try:
            return bool(select.select([self.connection], [], [], 0)[0])
        except OSError, ValueError:  # the connection's thread has closed it
            return self.connection.fileno() < 0


class AgentProcess:
    """A server for one agent on a Unix socket.

    Parameters
    ----------
    device : the device's folder
    number : the agent's number
    endpoint : creates the endpoint for a private key, for runs with exchange.transport=iroh
    allowed : the local resources that a recipe may use
    """

    def __init__(
        self, device: Path, number: int, endpoint: Callable[..., Endpoint], allowed: Allowed
    ) -> None:
        self.device = device
        self._scheduler = scheduler.Scheduler(device, number, endpoint, allowed)
        self.service = self._scheduler.service
        self._user_slots = threading.BoundedSemaphore(ASKING)
        self._message_slots = threading.BoundedSemaphore(CONNECTIONS)
        self._open = threading.BoundedSemaphore(OPEN)
        self._started = time.monotonic()

    def serve(self) -> None:
        """Lock the device directory, listen on `agent.sock` and run the scheduler until SIGTERM raises SystemExit.

        Raises HomeError if another process holds the lock.
        """
        path = self.device / "agent.sock"
        check_place(path)
        lock_error = HomeError(
            f"{self.device}: another agent process serves this device, or its key is being changed"
        )
        with (
            locked(self.device / "home.lock", LOCK_SECONDS, lock_error),
            socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as listener,
        ):
            _listen(listener, path)
            threading.Thread(target=self._accept, args=(listener,), name="accept", daemon=True).start()
            log(INFO, "agent process: agent %d listens at %s", self.service.number, path)
            try:
                while True:
                    self._scheduler.run_next()
            finally:
                path.unlink(missing_ok=True)
                self._scheduler.close()

    def health(self) -> dict[str, Any]:
        """Return the status for the watchdog and `symphony status`."""
        return {
            "pid": os.getpid(),
            "agent": self.service.number,
            "version": __version__,
            "seconds": round(time.monotonic() - self._started, 1),
            **self._scheduler.describe(),
        }

    def _reply(self, request: Request) -> None:
        """Answer a queued server message and put the reply on its queue, unless the requester has disconnected."""
        if request.is_abandoned():
            return
        start = time.monotonic()
        request.answer.put(self._answer(request.kind, request.body))
        self._scheduler.counts["messages"] += 1
        log(INFO, "agent process: %s answered in %.2f s", request.kind, time.monotonic() - start)

    def _answer(self, kind: str, body: bytes) -> tuple[str, bytes]:
        """Handle a serialized message, and return (OK, reply) or (error status, text safe to send off the device).

        Exceptions are logged and counted, not raised.
        `body` is a RecordDict serialized by `to_bytes`, or JSON if `kind` is `FOUND`.
        """
        try:
            if kind == FOUND:
                return OK, found_run(self.service, body)
            reply = self.service.answer(kind, from_bytes(body))
            if kind in ROUND_MESSAGES:
                self._scheduler.record_outcome(None)
            elif kind == SYNC and self._scheduler.problem:
                reply.config_records[CONFIG][PROBLEM] = self._scheduler.problem
            return OK, to_bytes(reply)
        except Exception as error:  # every message gets a reply, and the next one may succeed
            if kind in ROUND_MESSAGES:
                self._scheduler.record_outcome(error)
            reference = new_reference()
            log(ERROR, "agent process: %s rejected (%s)", kind, reference, exc_info=error)
            self._scheduler.counts["errors"] += 1
            return REFUSED, told(error, reference).encode()

    def _pass_order(self, kind: str, order: bytes) -> tuple[str, bytes]:
        """Apply the operator's signed stop order or revocation to the autonomous run; return (status, reply body)."""
        autonomous = self.service.autonomous
        if autonomous is None:
            return REFUSED, b"this device is not in an autonomous run"
        try:
            if kind == REVOKE:
                return OK, json.dumps(autonomous.revoke(order)).encode()
            autonomous.stop(order)
        except (Refusal, OSError) as error:
            return REFUSED, printable(str(error)).encode()
        return OK, b""

    def _serve_user(self, connection: socket.socket, word: str, body: bytes) -> None:
        """Run a local user's request on another thread, and stream its progress events and reply to `connection`.

        A queue keeps a slow reader from blocking the endpoint.
        `word` is the request's type and `body` its packed fields; see `answer_user`.
        """
        frames: queue.SimpleQueue[tuple[str, bytes]] = queue.SimpleQueue()

        def ask() -> None:
            reply = REFUSED, b"the request failed; see logs/agent.log"
            try:
                reply = self._answer_user(word, body, lambda event: frames.put((EVENT, event)))
            finally:
                frames.put(reply)

        threading.Thread(target=ask, name="ask", daemon=True).start()
        while (frame := frames.get())[0] == EVENT:
            send_frame(connection, *frame)
        send_frame(connection, *frame)

    def _answer_user(self, word: str, body: bytes, notify: Callable[[bytes], None]) -> tuple[str, bytes]:
        """Send the local user's request of type `word` to the other devices, and return (status, reply or error).

        `notify` receives progress events. Fails if the run serves no requests, or `ASKING` are in progress.
        `body` holds the request's packed fields; see `answer_user`.
        """
        society = self._scheduler.society
        if society is None:
            return REFUSED, b"this device is not in a run that serves requests; start one with requests=true"
        if not self._user_slots.acquire(blocking=False):
            return REFUSED, f"too many concurrent requests; the limit is {ASKING}".encode()
        try:
            return OK, answer_user(society, word, body, notify)
        except (Refusal, ValueError, KeyError, RequestServiceError) as error:
            return REFUSED, printable(f"{type(error).__name__}: {error}").encode()
        finally:
            self._user_slots.release()

    def _accept(self, listener: socket.socket) -> None:
        """Handle each connection on its own thread, at most `OPEN` at once, until the listener is closed."""
        while True:
            self._open.acquire()
            try:
                connection, _ = listener.accept()
            except OSError:
                return  # the listener is closed: the process ends
            threading.Thread(
                target=self._handle_connection, args=(connection,), name="carry", daemon=True
            ).start()

    def _handle_connection(self, connection: socket.socket) -> None:
        """Read one request, send its reply and close the connection, logging any failure of the connection.

        Health checks, user requests, stop and revoke commands and `sync` are answered even while the agent is busy.
        Other messages wait for the scheduler.
        """
        try:
            with connection:
                check_peer(connection)
                connection.settimeout(HEAD_SECONDS)
                kind, size = receive_head(connection)
                connection.settimeout(FRAME_SECONDS)
                if kind == HEALTH:
                    send_frame(connection, OK, json.dumps(self.health()).encode())
                    return
                if kind in USER_WORDS:
                    self._serve_user(connection, kind, receive_body(connection, size))
                    return
                if kind in (STOP, REVOKE):
                    send_frame(connection, *self._pass_order(kind, receive_body(connection, size)))
                    return
                with self._message_slots:
                    if kind == SYNC:
                        send_frame(connection, *self._answer(kind, receive_body(connection, size)))
                        return
                    request = Request(kind, receive_body(connection, size), connection=connection)
                    self._scheduler.submit_message(kind, partial(self._reply, request))
                    send_frame(connection, *_wait_for_reply(request))
        except (
            FrameError,
            OSError,
        ) as error:  # the requester disconnected or is not authorized; the reply stays persisted
            log(WARNING, "agent process: a connection failed: %s", error)
        finally:
            self._open.release()


def _wait_for_reply(request: Request) -> tuple[str, bytes]:
    """Wait for the reply while the requester is connected, so that a lost one cannot hold a connection slot.

    Raises
    ------
    FrameError
        The requester has disconnected.
    """
    while True:
        try:
            return request.answer.get(timeout=LOOK_SECONDS)
        except queue.Empty:
            if request.is_abandoned():
                request.body = b""
                raise FrameError(f"the node disconnected during its {request.kind} request") from None


def _listen(listener: socket.socket, path: Path) -> None:
    """Listen at `path` with access for this user only, replacing a socket left by a killed process."""
    path.unlink(missing_ok=True)
    listener.bind(str(path))
    path.chmod(0o600)
    listener.listen(OPEN)


def main() -> None:
    """Run the agent process."""
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0] if __doc__ else None)
    parser.add_argument("--device", metavar="FOLDER", type=Path, required=True, help="Device directory.")
    parser.add_argument("--number", metavar="N", type=int, required=True, help="Agent number.")
    parser.add_argument(
        "--direct",
        metavar="IP:PORT",
        default="",
        help="Address to listen on for direct connections from neighbours.",
    )
    parser.add_argument(
        "--announce", metavar="IP:PORT", default="", help="Public address to announce to neighbours."
    )
    parser.add_argument(
        "--model", metavar="NAME", action="append", default=[], help="Allow recipes to use this model."
    )
    parser.add_argument(
        "--source",
        metavar="ENTRY",
        action="append",
        default=[],
        help="Allow recipes to use this data source.",
    )
    options = parser.parse_args()
    signal.signal(signal.SIGTERM, _stop)
    options.device.mkdir(parents=True, exist_ok=True, mode=0o700)
    endpoint = partial(open_device_endpoint, options.device, bind=options.direct, announce=options.announce)
    allowed = apply_settings(options.device, options.model, options.source)
    AgentProcess(options.device.resolve(), options.number, endpoint, allowed).serve()


def _stop(signum: int, frame: FrameType | None) -> None:
    """Exit on SIGTERM at once; no in-memory state needs saving."""
    raise SystemExit(0)


if __name__ == "__main__":
    main()
