"""The signed wire format of self-proposed tasks that an agent shares with its neighbours.

Section 5.1: "broadcasting selected tasks or evaluations to peers, allowing for cooperative benchmarking".

    message = mark (4 bytes) | body (msgpack) | signature (64 bytes)
    body    = [version, run hint, sender hint, round, [[skill, difficulty, text, success rate, attempts], ...]]

A solution for another cohort has a sixth field, the hash of its row's prompt, and its text is the completion.

A task is sent as the text that its sender's model wrote, never with an answer: the receiver evaluates the text with
its own executor. Only the canonical encoding is accepted. The Ed25519 signature is over a domain separator, the full
digest of the run and every byte before it. So no task message passes for an envelope or for another run's.
"""

from __future__ import annotations

import math
from collections.abc import Collection, Mapping, Sequence
from dataclasses import astuple, dataclass
from typing import Any

from symphony_fl import refusals
from symphony_fl.exchange.messages.header import HINT_BYTES, ROUND_LIMIT
from symphony_fl.identity.canonical import pack, unpack
from symphony_fl.identity.did_key import load_private_key, public_key_of
from symphony_fl.identity.signatures import (
    SENDER_HINT_BYTES,
    SIGNATURE_BYTES,
    known_signer,
    sender_hint,
    signed_message,
)

VERSION = 1
MARK = b"SFTL"
"""The magic bytes of a task message. Read as an envelope's header length, they are out of range."""
MAX_TASKS = 32
MAX_TEXT = 512  # bytes of UTF-8
MAX_SOLUTION = 4096  # bytes of UTF-8
MAX_SKILL = 32  # bytes of UTF-8
MAX_DIFFICULTY = 255
MAX_ATTEMPTS = (1 << 16) - 1
LETTER_LIMIT = 16 << 10  # maximum message size in bytes

_DOMAIN = b"symphony-fl/letter/1\0"
_OVERHEAD = len(MARK) + SIGNATURE_BYTES
_HEAD = 32  # maximum body size in bytes, without the tasks


@dataclass(frozen=True)
class SharedTask:
    """A task as its sender's model wrote it, with the sender's unverified success rate.

    Attributes
    ----------
    skill : short name.
    difficulty : 0..255.
    text : the proposal, at most 512 bytes of UTF-8.
    success : the sender's mean reward in [0, 1], over attempts, 1..65535.
    row : if `text` is a solution, of at most 4,096 bytes, the hash of its prompt.
    """

    skill: str
    difficulty: int
    text: str
    success: float
    attempts: int
    row: int | None = None

    @property
    def max_bytes(self) -> int:
        """The size limit of `text`."""
        return MAX_TEXT if self.row is None else MAX_SOLUTION

    def list_fields(self) -> list[Any]:
        """Return the fields as they are sent."""
        return list(astuple(self))[: 5 if self.row is None else 6]


@dataclass(frozen=True)
class TaskMessage:
    """A verified task message: the sender's did:key, its round, and its tasks in order."""

    sender: str
    round: int
    tasks: tuple[SharedTask, ...]


def is_task_message(data: bytes) -> bool:
    """Return whether unverified bytes are marked as a task message rather than an envelope."""
    return data.startswith(MARK)


def fitting(tasks: Sequence[SharedTask]) -> list[SharedTask]:
    """Return the leading tasks that fit in one message, skipping any whose text is too long."""
    bytes_left = LETTER_LIMIT - _OVERHEAD - _HEAD
    selected: list[SharedTask] = []
    for task in tasks:
        if len(task.text.encode()) > task.max_bytes:
            continue
        bytes_left -= len(pack(task.list_fields()))
        if bytes_left < 0 or len(selected) == MAX_TASKS:
            break
        selected.append(task)
    return selected


def seal_task_message(run: bytes, private_key: bytes, round: int, tasks: Sequence[SharedTask]) -> bytes:
    """Serialize and sign tasks for the neighbours.

    Parameters
    ----------
    run : 16-byte digest of the run.
    private_key : 32 raw bytes.
    round : the sender's round, 0 .. 2^31 - 1.
    tasks : tasks that fit in one message; see `fitting`.

    Raises
    ------
    ValueError
        Receivers would reject the round or a task; the message names it.
    """
    if not 0 <= round < ROUND_LIMIT:
        raise ValueError(f"round {round}: must be 0 to {ROUND_LIMIT - 1}")
    rows = [task.list_fields() for task in tasks]
    try:
        _parse_tasks(rows)
    except refusals.Refusal as error:
        raise ValueError(f"invalid tasks in a message: {error}") from None
    sender = sender_hint(public_key_of(private_key))
    body = MARK + pack([VERSION, run[:HINT_BYTES], sender, round, rows])
    signature = load_private_key(private_key).sign(signed_message(_DOMAIN, run, body))
    if len(body) + len(signature) > LETTER_LIMIT:
        raise ValueError(
            f"the task message has {len(body) + len(signature)} bytes; the limit is {LETTER_LIMIT}"
        )
    return body + signature


def open_task_message(
    data: bytes, run: bytes, senders: Collection[str], newest: Mapping[str, int], max_round: int
) -> TaskMessage:
    """Verify and parse a task message. An executor must still validate the tasks themselves.

    Parameters
    ----------
    run : 16-byte digest of the run.
    senders : did:keys from which task messages are accepted.
    newest : per sender the newest round of which a task message was opened.
    max_round : the highest round that the run can have reached.

    Raises
    ------
    Refusal
        One of `TASK_MESSAGE_REFUSALS`, checked in that order. No input raises anything else.
    """
    if len(data) > LETTER_LIMIT:
        raise refusals.Oversized(f"the message has {len(data)} bytes; the limit is {LETTER_LIMIT}")
    if len(data) <= _OVERHEAD:
        raise refusals.Truncated(f"the message has {len(data)} bytes, expected more than {_OVERHEAD}")
    if not is_task_message(data):
        raise refusals.Malformed("not a task message: wrong magic bytes")
    head, round, tasks = _parse_body(data[len(MARK) : -SIGNATURE_BYTES])
    if head[0] != run[:HINT_BYTES]:
        raise refusals.WrongRun("the message belongs to another run")
    message = signed_message(_DOMAIN, run, data[:-SIGNATURE_BYTES])
    sender = known_signer(senders, head[1], data[-SIGNATURE_BYTES:], message)
    if round <= newest.get(sender, -1):
        raise refusals.Replayed(f"round {round} from {sender} is a duplicate or outdated")
    if round > max_round:
        raise refusals.FromTheFuture(f"round {round} is in the future; expected at most {max_round}")
    return TaskMessage(sender, round, tasks)


def _parse_body(body: bytes) -> tuple[tuple[bytes, bytes], int, tuple[SharedTask, ...]]:
    """Parse a canonical body into ((run hint, sender hint), round, tasks)."""
    fields = unpack(body, "task message", VERSION)
    if len(fields) != 5:
        raise refusals.Malformed(f"task message: {len(fields)} fields, expected 5")
    _, run, sender, round, rows = fields
    for hint, length in ((run, HINT_BYTES), (sender, SENDER_HINT_BYTES)):
        if not isinstance(hint, bytes) or len(hint) != length:
            raise refusals.Malformed(f"task message: a hint is not {length} bytes")
    if type(round) is not int or not 0 <= round < ROUND_LIMIT:
        raise refusals.Malformed("task message: the round is out of range")
    return (run, sender), round, _parse_tasks(rows)


def _parse_tasks(rows: Any) -> tuple[SharedTask, ...]:
    """Parse a list of task rows. Raises TooMany beyond `MAX_TASKS`, Malformed, TooLong or NotFinite."""
    if not isinstance(rows, list):
        raise refusals.Malformed("task message: the tasks must be a list")
    if len(rows) > MAX_TASKS:
        raise refusals.TooMany(f"the message has {len(rows)} tasks; the limit is {MAX_TASKS}")
    return tuple(map(_parse_task, rows))


def _parse_task(row: Any) -> SharedTask:
    """Parse a [skill, difficulty, text, success, attempts] row. Raises Malformed, TooLong or NotFinite."""
    types = [str, int, str, float, int]
    if not isinstance(row, list) or list(map(type, row)) not in (types, [*types, int]):
        raise refusals.Malformed("task message: a task is not (skill, difficulty, text, success, attempts)")
    skill, difficulty, text, success, attempts = row[:5]
    task = SharedTask(*row)
    for field, value, max_bytes in (("skill", skill, MAX_SKILL), ("text", text, task.max_bytes)):
        if len(value.encode()) > max_bytes:
            raise refusals.TooLong(f"{field} has {len(value.encode())} bytes; the limit is {max_bytes}")
    if not math.isfinite(success):
        raise refusals.NotFinite(f"success = {success}")
    if not (0 <= difficulty <= MAX_DIFFICULTY and 0 <= success <= 1 and 1 <= attempts <= MAX_ATTEMPTS):
        raise refusals.Malformed(
            f"task message: difficulty = {difficulty}, success = {success} or attempts = {attempts} is out of range"
        )
    return task
