"""A conversation with a client's tools, and its limits. The client executes the calls; agents only write them.

Gateways and agents both receive these values from the network, so each class validates itself.
"""

from __future__ import annotations

import json
import re
from dataclasses import asdict, dataclass
from typing import Any

from symphony_fl.data.values import is_deeper

MAX_TOOLS = 1024
MAX_TOOL_BYTES = 768 << 10  # of all signatures, as JSON
MAX_CALLS = 32  # of one message
MAX_TURNS = 512
MAX_TURN_BYTES = 160 << 10  # of all messages with their calls and results, as JSON
MAX_DEPTH = 24  # of nested lists and objects in a signature or in arguments
NAME_PATTERN = r"^[A-Za-z0-9_.-]{1,64}$"
CHOICES = ("auto", "none", "required")


class ToolUseError(ValueError):
    """Tools, calls or results are invalid. The message names the field and what is allowed."""


@dataclass(frozen=True)
class ToolCall:
    """A call of a tool. `arguments` is the text of a JSON object."""

    name: str
    arguments: str

    def __post_init__(self) -> None:
        _check_name(self.name, "tool_calls")
        subject = f"tool_calls: the arguments of {self.name}"
        try:
            values = json.loads(self.arguments) if isinstance(self.arguments, str) else None
        except ValueError, RecursionError:
            values = None
        if not isinstance(values, dict):
            raise ToolUseError(f"{subject} must be a JSON object")
        _check_json(values, subject, MAX_TURN_BYTES)

    def parse(self) -> dict[str, Any]:
        """Return the call's `name`, and its `arguments` as a dict."""
        return {"name": self.name, "arguments": json.loads(self.arguments)}


@dataclass(frozen=True)
class ToolMessage:
    """A message of the system, the user or the assistant. Each of an assistant's `calls` has one of `results`."""

    role: str
    text: str
    calls: tuple[ToolCall, ...] = ()
    results: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        if self.role not in ("system", "user", "assistant"):
            raise ToolUseError("messages: a role must be system, user or assistant")
        if not all(isinstance(text, str) for text in (self.text, *self.results)):
            raise ToolUseError("messages: contents and results must be text")
        if self.calls and self.role != "assistant":
            raise ToolUseError("messages: only the assistant's messages can have tool_calls")
        if len(self.calls) > MAX_CALLS or len(self.calls) != len(self.results):
            raise ToolUseError(f"tool_calls: must be at most {MAX_CALLS} per message, each with one result")


@dataclass(frozen=True)
class ToolUse:
    """A conversation that awaits the assistant's turn, and the tools that this turn may call.

    Attributes
    ----------
    signatures : each tool's `name`, and optionally its `description` and the JSON Schema of its `parameters`.
    choice : one of `CHOICES`.
    name : with the choice `required`, the tool to call; empty for any.
    parallel : whether the turn may have several calls.
    """

    messages: tuple[ToolMessage, ...]
    signatures: tuple[dict[str, Any], ...] = ()
    choice: str = "auto"
    name: str = ""
    parallel: bool = True

    def __post_init__(self) -> None:
        self._check_signatures()
        self._check_choice()
        self._check_messages()

    @classmethod
    def from_dict(cls, values: Any) -> ToolUse:
        """Rebuild the conversation from untrusted JSON values. Raises ToolUseError."""
        try:
            messages = tuple(map(_read_message, values["messages"]))
            return cls(**values | {"messages": messages, "signatures": tuple(values["signatures"])})
        except TypeError, KeyError:
            raise ToolUseError("tools: a field is missing or malformed") from None

    @property
    def offered(self) -> list[dict[str, Any]]:
        """The signatures that the model sees."""
        return [] if self.choice == "none" else list(self.signatures)

    @property
    def allowed(self) -> list[str]:
        """The names of the tools that the turn may call."""
        return [self.name] if self.name else [signature["name"] for signature in self.offered]

    @property
    def max_calls(self) -> int:
        """The number of calls that the turn may have."""
        return MAX_CALLS if self.parallel and not self.name else 1

    def permits(self, calls: tuple[ToolCall, ...]) -> bool:
        """Return whether the turn may make these calls."""
        return len(calls) <= self.max_calls and {call.name for call in calls} <= set(self.allowed)

    def _check_signatures(self) -> None:
        if len(self.signatures) > MAX_TOOLS:
            raise ToolUseError(f"tools: {len(self.signatures)} were sent; the limit is {MAX_TOOLS}")
        _check_json(self.signatures, "tools: the definitions", MAX_TOOL_BYTES)
        names = set()
        for signature in self.signatures:
            _check_signature(signature)
            if signature["name"] in names:
                raise ToolUseError(f"tools: {signature['name']} is defined twice")
            names.add(signature["name"])

    def _check_choice(self) -> None:
        if self.choice not in CHOICES or not isinstance(self.name, str):
            raise ToolUseError(f"tool_choice: must be {', '.join(CHOICES)} or a function")
        if not isinstance(self.parallel, bool):
            raise ToolUseError("parallel_tool_calls: must be true or false")
        if self.choice == "required" and not self.signatures:
            raise ToolUseError("tool_choice: requires a call, but no tools were sent")
        if self.name and all(signature["name"] != self.name for signature in self.offered):
            raise ToolUseError(f"tool_choice: {self.name[:64]!r} is not among the tools")

    def _check_messages(self) -> None:
        if len(self.messages) > MAX_TURNS:
            raise ToolUseError(f"messages: must be at most {MAX_TURNS} with tools, besides the results")
        _check_json(list(map(asdict, self.messages)), "messages: the texts and results", MAX_TURN_BYTES)
        prompts = [message for message in self.messages if message.role == "user" or message.calls]
        if not prompts or prompts[0].calls or not prompts[0].text.strip():
            raise ToolUseError("messages: the user's first message must have text and precede all tool calls")
        if self.messages[-1] is not prompts[-1]:
            raise ToolUseError("messages: the last message must have the role 'user' or 'tool'")


def _read_message(values: Any) -> ToolMessage:
    calls = tuple(ToolCall(**call) for call in values["calls"])
    return ToolMessage(values["role"], values["text"], calls, tuple(values["results"]))


def _check_name(name: object, field: str) -> None:
    if not isinstance(name, str) or not re.fullmatch(NAME_PATTERN, name):
        raise ToolUseError(f"{field}: a name must have 1 to 64 letters, digits, '_', '-' or '.'")


def _check_signature(signature: Any) -> None:
    """Raise ToolUseError unless a tool has a name, and its description and parameters have the usual form."""
    _check_name(signature.get("name") if isinstance(signature, dict) else None, "tools")
    name = signature["name"]
    if not isinstance(signature.get("description", ""), str):
        raise ToolUseError(f"tools: the description of {name} must be text")
    parameters = signature.get("parameters", {})
    if not isinstance(parameters, dict) or parameters.get("type", "object") != "object":
        raise ToolUseError(f"tools: the parameters of {name} must be the JSON Schema of an object")
    properties = parameters.get("properties", {})
    if not isinstance(properties, dict) or not all(isinstance(one, dict) for one in properties.values()):
        raise ToolUseError(f"tools: the properties of {name} must be an object of JSON Schemas")
    required = parameters.get("required", [])
    if not isinstance(required, list) or not all(isinstance(one, str) for one in required):
        raise ToolUseError(f"tools: the required parameters of {name} must be a list of names")


def _check_json(value: Any, subject: str, limit: int) -> None:
    """Raise ToolUseError unless a value is standard JSON of at most `limit` bytes and `MAX_DEPTH` levels."""
    try:
        size = len(json.dumps(value, ensure_ascii=False, allow_nan=False).encode())
    except ValueError, RecursionError:
        raise ToolUseError(f"{subject} must be JSON with finite numbers and valid Unicode") from None
    if size > limit:
        raise ToolUseError(f"{subject} have {size} bytes; the limit is {limit}")
    if is_deeper(value, MAX_DEPTH):
        raise ToolUseError(f"{subject} must be nested at most {MAX_DEPTH} levels deep")
