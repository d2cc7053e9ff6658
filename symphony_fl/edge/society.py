"""Requests from a device's user to the other devices, sent through the agent process.

    ask, watch = [version, task, seconds, answers, skills, kind, urgency, encoder, vector, agent]
    reward     = [version, answer, value]
    feedback   = [version, agent, award, records as JSON]
    agents     = [version]

The reply to `ask` is [version, answer, ...], where each answer is signed by its agent. `watch` gets the same
reply, after an `event` frame for each award and partial answer.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from dataclasses import astuple
from pathlib import Path
from typing import Protocol

from symphony_fl.edge.device import health
from symphony_fl.edge.frames import OK, connect, receive_frame, send_frame
from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.learning.feedback import formats
from symphony_fl.learning.feedback.records import Record
from symphony_fl.refusals import Malformed
from symphony_fl.society.actions import Awarded, Progress, Watch
from symphony_fl.society.beacons.contract import Bid, Result, Terms, open_answer
from symphony_fl.society.interface import Society
from symphony_fl.society.requirements import Requirements
from symphony_fl.storage.private import EdgeError

ASK, WATCH, REWARD, FEEDBACK, AGENTS = USER_WORDS = ("ask", "watch", "reward", "feedback", "agents")
EVENT = "event"
SLACK = 10.0  # seconds beyond the deadline in which the agent process must reply
_VERSION = 1


Roster = list[tuple[int, str, dict[str, float]]]
"""Each agent's number, did:key and held-out scores by skill."""


class DeviceService(Society, Protocol):
    """The agent process's side of `DeviceSociety`."""

    def send_feedback(self, agent: str, award: bytes, records: str) -> bool:
        """Send `records`, a JSON array, on the answer with id `award` to its agent. Return whether it stored them."""

    def list_agents(self) -> Roster:
        """Return (id, did:key, held-out score by skill) of each agent of the run."""


class DeviceSociety:
    """The `society.interface.Society` of the device that is running in `folder`.

    All calls raise EdgeError if the device is not running or reports an error.
    """

    def __init__(self, folder: Path) -> None:
        self._socket = folder / "agent.sock"

    @property
    def skills(self) -> tuple[str, ...]:
        """The skills of the device's run. Raises EdgeError before it has joined one."""
        run_skills = (health(self._socket.parent) or {}).get("run_skills")
        if not isinstance(run_skills, list):
            raise EdgeError(f"{self._socket.parent}: this device is not running, or has not joined a run")
        return tuple(map(str, run_skills))

    def ask(
        self,
        requirements: Requirements,
        payload: bytes,
        seconds: float,
        answers: int = 1,
        watch: Watch | None = None,
    ) -> tuple[Result, ...]:
        """Have other devices solve the task `payload`, and return up to `answers` signed results within `seconds`.

        `watch` receives the chosen bids and partial answers. See `interface.Society`.
        """
        skills, *wanted = astuple(requirements)
        message = pack([_VERSION, payload, float(seconds), answers, list(skills), *wanted])
        reply = self._call(ASK if watch is None else WATCH, message, seconds, watch)
        return tuple(open_answer(data) for data in unpack(reply, ASK, _VERSION)[1:])

    def reward(self, result: Result, value: float) -> None:
        """Report the reward of an answer; see `interface.Society`."""
        self._call(REWARD, pack([_VERSION, result.data, float(value)]), 0.0)

    def send_feedback(self, agent: str, award: bytes, records: Sequence[Record]) -> None:
        """Send feedback on the answer with id `award` to its agent. Raises EdgeError unless that confirms storage."""
        text = json.dumps([formats.write(record) for record in records], ensure_ascii=False)
        self._call(FEEDBACK, pack([_VERSION, agent, award, text]), SLACK)

    def list_agents(self) -> Roster:
        """Return (id, did:key, held-out score by skill) of each agent of the run. Scores may lag by a minute."""
        return [tuple(row) for row in json.loads(self._call(AGENTS, pack([_VERSION]), 0.0))]

    def _call(self, word: str, message: bytes, seconds: float, watch: Watch | None = None) -> bytes:
        """Send the command `word` to the agent process, pass its events to `watch`, and return the reply's body.

        `message` holds the command's packed fields; see `answer_user`.
        Raises EdgeError if the process reports an error, or is silent for `seconds + SLACK`.
        """
        try:
            with connect(self._socket, seconds + SLACK) as connection:
                send_frame(connection, word, message)
                reply_word, body = receive_frame(connection)
                while reply_word == EVENT and watch is not None:
                    watch(_decode_event(body))
                    reply_word, body = receive_frame(connection)
        except OSError as error:
            raise EdgeError(
                f"{self._socket.parent}: this device is not responding ({error}); start it with: symphony up"
            ) from None
        if reply_word != OK:
            raise EdgeError(body.decode(errors="replace"))
        return body


def answer_user(
    society: DeviceService, word: str, message: bytes, notify: Callable[[bytes], None] = lambda event: None
) -> bytes:
    """Execute a user's command (`word`, one of `USER_WORDS`) in the agent process, and return the reply's body.

    For "watch", `notify` receives the bodies of event frames, on any thread.

    Raises
    ------
    Refusal, ValueError, KeyError
        The message is malformed, or the society rejects it.
    """
    _, *fields = unpack(message, word, _VERSION)
    if word == AGENTS:
        return json.dumps(society.list_agents()).encode()
    if word == FEEDBACK:
        if [type(field) for field in fields] != [str, bytes, str]:
            raise Malformed("feedback: the message must contain an agent, an award and records")
        if not society.send_feedback(*fields):
            raise ValueError(f"{fields[0]} is offline or rejected the feedback")
        return b""
    if word == REWARD:
        if [type(field) for field in fields] != [bytes, float]:
            raise Malformed("reward: the message must contain an answer and a numeric reward")
        society.reward(open_answer(fields[0]), fields[1])
        return b""
    if [type(field) for field in fields[:4]] != [bytes, float, int, list] or len(fields) not in (8, 9):
        raise Malformed("ask: the message must contain a task, a deadline, an answer count and requirements")
    payload, seconds, answers, skills, *wanted = fields
    watch = (lambda event: notify(_encode_event(event))) if word == WATCH else None
    results = society.ask(Requirements(tuple(skills), *wanted), payload, seconds, answers, watch)
    return pack([_VERSION, *(result.data for result in results)])


def _encode_event(event: Awarded | Progress) -> bytes:
    return pack([_VERSION, *astuple(event)])


def _decode_event(data: bytes) -> Awarded | Progress:
    """Parse the output of `_encode_event`. The number of fields distinguishes an award from a partial answer."""
    _, request, body, *chosen = unpack(data, EVENT, _VERSION)
    if not chosen:
        return Progress(request, body)
    return Awarded(
        request, tuple(Bid(agent, beacon, Terms(*terms)) for agent, beacon, terms in body), *chosen
    )
