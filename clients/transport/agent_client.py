"""The ClientApp's end of the socket: pass a message's content to the agent process and return its answer.

`symphony up` restarts an agent process that dies within seconds. A message it had not answered is sent again. That is
safe: rounds are requested by number and updates are merged once, so requests are idempotent.
"""

from __future__ import annotations

import time
from logging import WARNING
from pathlib import Path

from flwr.app import RecordDict
from flwr.common import log

from clients.protocol.content import from_bytes, to_bytes
from symphony_fl.edge.frames import OK, Disconnected, FrameError, connect, receive_frame, send_frame
from symphony_fl.errors import LocalError, PublicError

PATIENCE = 180.0  # seconds to wait for a killed agent process to be restarted and load its libraries
PAUSE = 0.2  # seconds between attempts
ATTEMPTS = 5  # give up on a message after this many crashes of the agent process


class AgentAway(LocalError, RuntimeError):
    """No agent process answers at the socket."""


class AgentRefused(PublicError, RuntimeError):
    """The agent process could not answer. The reason is safe to send off the device."""


def call_agent(path: Path, kind: str, content: RecordDict, patience: float = PATIENCE) -> RecordDict:
    """Send a message to the agent process and return its answer, retrying across restarts.

    Raises
    ------
    AgentAway
        No process listened at `path` within the timeout, or it crashed on this message ATTEMPTS times.
    AgentRefused
        It returned an error; the message carries its reason.
    FrameError
        The socket is not private, or another user's process answers there.
    """
    data = to_bytes(content)
    deadline = time.monotonic() + patience
    lost = 0
    while True:
        try:
            status, body = _send_request(path, kind, data)
            break
        except OSError as error:
            if isinstance(error, FrameError) and not isinstance(error, Disconnected):
                raise
            if not isinstance(error, FileNotFoundError | ConnectionRefusedError):
                lost += 1
                log(
                    WARNING,
                    "lost the connection to the agent process during a %s message (%s); retrying",
                    kind,
                    error,
                )
                deadline = time.monotonic() + patience
            if lost >= ATTEMPTS or time.monotonic() > deadline:
                raise AgentAway(
                    f"{path}: no answer from an agent process ({error})",
                    "no answer from the device's agent process",
                ) from None
            time.sleep(PAUSE)
    if status != OK:
        raise AgentRefused(body.decode(errors="replace"))
    return from_bytes(body)


def _send_request(path: Path, kind: str, data: bytes) -> tuple[str, bytes]:
    """Send one request, without a timeout: the watchdog kills a hung process, which ends the connection.

    `kind` and `data` are the frame's type and body. Return the reply's (status, body).
    """
    with connect(path, timeout=None) as connection:
        send_frame(connection, kind, data)
        return receive_frame(connection)
