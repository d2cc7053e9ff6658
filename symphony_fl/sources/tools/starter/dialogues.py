"""The toolsets and dialogues of the starter corpus."""

from __future__ import annotations

import json
from collections.abc import Container, Mapping
from dataclasses import dataclass, field, replace
from datetime import date
from functools import cache, reduce
from typing import Any

from symphony_fl.data.tool_calls import read_calls
from symphony_fl.sources.tools.starter.location import find_data
from symphony_fl.tools.messages import Message
from symphony_fl.tools.short_calls import Call
from symphony_fl.tools.tool import Signature


@dataclass(frozen=True)
class Dialogue:
    """A right conversation. An assistant's message without text and calls stands for any reply.

    Attributes
    ----------
    pending : the incomplete call behind each question, by its message's index.
    words : the user's words for the values that are not stated literally, by each value's text.
    unlearned : the indices of the assistant's messages whose content is not a target.
    is_choice : whether only the name in its call is a target.
    """

    today: date | None
    messages: list[Message]
    pending: dict[int, Call] = field(default_factory=dict)
    words: dict[str, str] = field(default_factory=dict)
    unlearned: Container[int] = ()
    is_choice: bool = False


@dataclass(frozen=True)
class Toolset:
    """Some tools with their dialogues."""

    tools: list[Signature]
    dialogues: list[Dialogue]


@cache
def read_corpus() -> list[Toolset]:
    """Return the toolsets in the order of their names."""
    return [
        Toolset(
            [tool["function"] for tool in json.loads((folder / "tools.json").read_bytes())],
            [
                _read_dialogue(json.loads(line))
                for line in (folder / "dialogues.jsonl").read_bytes().splitlines()
            ],
        )
        for folder in sorted(find_data("corpus").iterdir())
    ]


def _read_dialogue(values: Mapping[str, Any]) -> Dialogue:
    messages: list[Message] = []
    pending = {}
    words = {}
    for message in values["messages"]:
        for call in filter(None, [*message.get("tool_calls", ()), message.get("pending")]):
            for pointer, span in call.get("words", {}).items():
                words[str(reduce(_get_part, pointer.split("/")[1:], call["arguments"]))] = span
        if message["role"] == "tool":
            result = str({"error": message["content"]}) if message.get("is_error") else message["content"]
            messages[-1] = replace(messages[-1], results=(*messages[-1].results, result))
            continue
        if "pending" in message:
            (pending[len(messages)],) = read_calls(message["pending"])
        calls = read_calls(message.get("tool_calls", []))
        messages.append(Message(message["role"], message.get("content", ""), calls))
    return Dialogue(date.fromisoformat(values["today"]), messages, pending, words)


def _get_part(value: Any, key: str) -> Any:
    return value[int(key) if isinstance(value, list) else key]
