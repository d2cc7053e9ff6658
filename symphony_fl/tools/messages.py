"""The messages of a conversation with tools, and its date."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import date
from typing import Any

from symphony_fl.data.errors import RowError
from symphony_fl.data.tool_calls import CALL_START, read_calls, split_tools
from symphony_fl.learning.skills.structured import find_calls
from symphony_fl.tools.arguments import get_cell
from symphony_fl.tools.dates import find_dates
from symphony_fl.tools.short_calls import Call

TODAY = "today"  # a row's column
DECLINE = "I cannot do that with my tools."
_YEAR = re.compile(r"\b(19|20)\d\d\b")


@dataclass(frozen=True)
class Message:
    """A message of the system, the user or the assistant. The assistant's `calls` come with their `results`."""

    role: str
    text: str
    calls: Sequence[Call] = ()
    results: Sequence[str] = ()


def read_messages(messages: Iterable[Mapping[str, Any]]) -> list[Message]:
    """Return messages whose calls are in `tool_calls` or, as in a row, in their text. Raises RowError."""
    read: list[Message] = []
    for message in messages:
        role = message["role"]
        text = message.get("content") or ""
        if role == "tool":
            if not read or len(read[-1].results) >= len(read[-1].calls):
                raise RowError("a tool's result must follow the assistant's message with its call")
            read[-1] = replace(read[-1], results=(*read[-1].results, text))
        elif role == "system":
            if text := split_tools(text)[0]:  # the run's tools replace those that a row lists
                read.append(Message(role, text))
        elif role == "assistant" and CALL_START in text:
            read.append(Message(role, text.partition(CALL_START)[0].strip(), find_calls(text) or ()))
        else:
            read.append(Message(role, text, read_calls(message.get("tool_calls") or [])))
    if any(len(message.calls) != len(message.results) for message in read):
        raise RowError("each call in the messages needs a message with the role tool and its result")
    return read


def format_messages(messages: Iterable[Message]) -> list[dict[str, Any]]:
    """Return messages in the form of Transformers' chat templates."""
    formatted: list[dict[str, Any]] = []
    for message in messages:
        calls = [{"type": "function", "function": call} for call in message.calls]
        formatted.append(
            {"role": message.role, "content": message.text} | ({"tool_calls": calls} if calls else {})
        )
        for call, result in zip(message.calls, message.results, strict=True):
            formatted.append({"role": "tool", "name": call["name"], "content": result})
    return formatted


def read_today(row: Mapping[str, Any]) -> date | None:
    """Return the date in a row's column `TODAY`, if any. Raises RowError."""
    cell = get_cell(row, TODAY)
    if not (text := "" if cell is None else str(cell).strip()):
        return None
    try:
        return date.fromisoformat(re.split("[T ]", text)[0])
    except ValueError:
        raise RowError(f"the column {TODAY!r} is {text!r:.60}; write the date as YYYY-MM-DD") from None


def choose_today(messages: Iterable[Message]) -> date | None:
    """Return this machine's date; None if a system message has a date of its own, which it might contradict."""
    today = date.today()
    texts = [message.text for message in messages if message.role == "system"]
    return None if any(_YEAR.search(text) and find_dates(text, today) for text in texts) else today
