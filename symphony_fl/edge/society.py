"""A device's user has the other devices solve tasks, through the agent process.

    ask    = [version, task, seconds, answers, skills, kind, urgency, encoder, vector]
    reward = [version, answer, value]

The reply to `ask` is [version, answer, ...]: each answer as the agent that gave it signed it.
"""

from __future__ import annotations

from dataclasses import astuple
from pathlib import Path

from symphony_fl.edge.device import health
from symphony_fl.edge.frames import OK, connect, receive_frame, send_frame
from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.refusals import Malformed
from symphony_fl.society.actions import Watch
from symphony_fl.society.beacons.contract import Result, open_answer
from symphony_fl.society.interface import Society
from symphony_fl.society.requirements import Requirements
from symphony_fl.storage.private import EdgeError

ASK, REWARD = "ask", "reward"  # words of frames
SLACK = 10.0  # seconds beyond the deadline in which the agent process must reply
_VERSION = 1


class DeviceSociety:
    """`society.interface.Society` of the device that is up in this folder.

    Both calls raise EdgeError where the device is not up, or says why it cannot.
    """

    def __init__(self, folder: Path) -> None:
        self._socket = folder / "agent.sock"

    @property
    def skills(self) -> tuple[str, ...]:
        """Those of the run that the device takes part in. Raises EdgeError before it takes part in one."""
        known = (health(self._socket.parent) or {}).get("run_skills")
        if not isinstance(known, list):
            raise EdgeError(f"{self._socket.parent}: this device is not running, or has not joined a run")
        return tuple(map(str, known))

    def ask(
        self,
        requirements: Requirements,
        payload: bytes,
        seconds: float,
        answers: int = 1,
        watch: Watch | None = None,
    ) -> tuple[Result, ...]:
        """See `interface.Society`. Bids stay in the agent process: `watch` hears nothing."""
        skills, *wanted = astuple(requirements)
        message = pack([_VERSION, payload, float(seconds), answers, list(skills), *wanted])
        return tuple(
            open_answer(data) for data in unpack(self._call(ASK, message, seconds), ASK, _VERSION)[1:]
        )

    def reward(self, result: Result, value: float) -> None:
        """See `interface.Society`."""
        self._call(REWARD, pack([_VERSION, result.data, float(value)]), 0.0)

    def _call(self, word: str, message: bytes, seconds: float) -> bytes:
        try:
            with connect(self._socket, seconds + SLACK) as connection:
                send_frame(connection, word, message)
                said, body = receive_frame(connection)
        except OSError as error:
            raise EdgeError(
                f"{self._socket.parent}: this device is not responding ({error}); start it with: symphony up"
            ) from None
        if said != OK:
            raise EdgeError(body.decode(errors="replace"))
        return body


def answer_user(society: Society, word: str, message: bytes) -> bytes:
    """What the agent process replies to such a frame.

    Raises
    ------
    Refusal, ValueError, KeyError
        It is malformed, or the society says no.
    """
    _, *fields = unpack(message, word, _VERSION)
    if word == REWARD:
        if [type(field) for field in fields] != [bytes, float]:
            raise Malformed("reward: the message must contain an answer and a numeric reward")
        society.reward(open_answer(fields[0]), fields[1])
        return b""
    if [type(field) for field in fields[:4]] != [bytes, float, int, list] or len(fields) != 8:
        raise Malformed("ask: the message must contain a task, a deadline, an answer count and requirements")
    payload, seconds, answers, skills, *wanted = fields
    found = society.ask(Requirements(tuple(skills), *wanted), payload, seconds, answers)
    return pack([_VERSION, *(result.data for result in found)])
