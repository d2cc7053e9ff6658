"""A user's request (section 5.3) and its limits."""

from __future__ import annotations

from dataclasses import dataclass, fields
from typing import Any

from symphony_fl.requests.tool_use import ToolUse
from symphony_fl.storage.text import half_pair

MAX_TEXT = 4_000  # characters of a request
MAX_DOCUMENT = 100_000  # characters of a document
MAX_CONSTRAINTS = 16
MAX_ANSWERS = 8
MAX_SECONDS = 600.0
MAX_HISTORY = 128 << 10  # UTF-8 bytes of a conversation's earlier messages
MAX_MESSAGES = 1024
MAX_TOKENS = 4096  # of all completions of a request together
MAX_COMPLETIONS = 8
MAX_STOPS = 4  # stop strings
MAX_STOP = 200  # characters of each
ROLES = ("system", "user", "assistant")


class RequestError(ValueError):
    """A request is invalid. The message names the field, its value and the allowed values."""


@dataclass(frozen=True)
class Chat:
    """The conversation before a request, and its decoding options. The defaults decode as evaluation does.

    Attributes
    ----------
    history : (role, text) of the earlier messages, system messages included.
    max_tokens : limit of each completion; 0 for the run's limit.
    stop : strings that end a completion, besides the skill's own.
    n : the number of completions.
    stream : whether the agent reports its text while it generates.
    constrain : whether the agent returns the answer in a completion, as `symphony predict` does, or the completion.
    tools : a client's tools with the whole conversation, which replaces `history` and the request's text.

    Raises
    ------
    RequestError
        A field has the wrong type or is out of range.
    """

    history: tuple[tuple[str, str], ...] = ()
    max_tokens: int = 0
    temperature: float = 0.0
    top_p: float = 1.0
    stop: tuple[str, ...] = ()
    n: int = 1
    seed: int = 0
    stream: bool = False
    constrain: bool = True
    tools: ToolUse | None = None

    def __post_init__(self) -> None:
        bounds = {
            "max_tokens": (int, 0, 1 << 31),
            "temperature": (float, 0, 2),
            "top_p": (float, 0, 1),
            "n": (int, 1, MAX_COMPLETIONS),
            "seed": (int, -(1 << 63), (1 << 63) - 1),
            "stream": (bool, False, True),
            "constrain": (bool, False, True),
        }
        for name, (kind, low, high) in bounds.items():
            value = getattr(self, name)
            if type(value) not in (kind, int) or not low <= value <= high:
                raise RequestError(f"{name} = {str(value)[:40]}: must be {low} to {high}")
        if len(self.stop) > MAX_STOPS or not all(_is_text(text, 1, MAX_STOP) for text in self.stop):
            raise RequestError(f"stop: must be at most {MAX_STOPS} strings of 1 to {MAX_STOP} characters")
        if (
            len(self.history) > MAX_MESSAGES
            or not all(role in ROLES and _is_text(text, 0, MAX_HISTORY) for role, text in self.history)
            or sum(len(text.encode()) for _, text in self.history) > MAX_HISTORY
        ):
            raise RequestError(
                f"messages: the history must be valid text, with at most {MAX_MESSAGES} messages and "
                f"{MAX_HISTORY} bytes"
            )

    @classmethod
    def from_dict(cls, values: Any) -> Chat:
        """Rebuild the options from untrusted JSON or MessagePack values. Raises RequestError."""
        try:
            history = tuple((role, text) for role, text in values["history"])
            options = {field.name: values[field.name] for field in fields(cls)}
            options |= {"history": history, "stop": tuple(values["stop"])}
            if values["tools"] is not None:
                options["tools"] = ToolUse.from_dict(values["tools"])
        except TypeError, ValueError, KeyError:
            raise RequestError("chat: an option is missing or malformed") from None
        return cls(**options)


def _is_text(value: object, shortest: int, longest: int) -> bool:
    """Return whether `value` is a UTF-8-encodable string of `shortest` to `longest` characters."""
    return type(value) is str and shortest <= len(value) <= longest and not half_pair(value)


@dataclass(frozen=True)
class Request:
    """A natural-language request with optional structured input (section 5.2 (3)).

    Attributes
    ----------
    text : the request itself.
    document : data that the request is about. It is never read as an instruction.
    constraints : sentences that an answer must respect; shown to agents as the requester's words.
    answers : candidate answers per subtask, each from a different agent.
    seconds : the deadline.
    consent : whether the request and its answers may be trained on.
    skill, agent : the skill and the did:key of the agent that must answer; empty to route the request.
    chat : the earlier conversation and decoding options, for requests of a chat client.

    Raises
    ------
    RequestError
        A field is out of its range.
    """

    text: str
    document: str = ""
    constraints: tuple[str, ...] = ()
    answers: int = 1
    seconds: float = 30.0
    consent: bool = False
    skill: str = ""
    agent: str = ""
    chat: Chat | None = None

    def __post_init__(self) -> None:
        if not self.text.strip() or len(self.text) > MAX_TEXT:
            raise RequestError(
                f"text has {len(self.text)} characters: must have 1 to {MAX_TEXT} and must not be blank"
            )
        if len(self.document) > MAX_DOCUMENT:
            raise RequestError(f"document has {len(self.document)} characters; the limit is {MAX_DOCUMENT}")
        if len(self.constraints) > MAX_CONSTRAINTS or any(len(one) > MAX_TEXT for one in self.constraints):
            raise RequestError(
                f"constraints: must be at most {MAX_CONSTRAINTS}, each of at most {MAX_TEXT} characters"
            )
        for name, text in (
            ("text", self.text),
            ("document", self.document),
            ("constraints", "".join(self.constraints)),
        ):
            if half_pair(text):
                raise RequestError(
                    f"{name}: contains an unpaired surrogate, which cannot be encoded as UTF-8"
                )
        if not 1 <= self.answers <= MAX_ANSWERS:
            raise RequestError(f"answers = {self.answers}: must be 1 to {MAX_ANSWERS}")
        if not 0 < self.seconds <= MAX_SECONDS:  # also rejects NaN
            raise RequestError(f"seconds = {self.seconds}: must be above 0 and at most {MAX_SECONDS:g}")
