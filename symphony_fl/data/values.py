"""Conversion of cells to text, answers and chat messages."""

from __future__ import annotations

import datetime
import json
import math
from decimal import Decimal
from typing import Any

from symphony_fl.data.errors import RowError

Messages = tuple[dict[str, Any], ...]

_ROLES = {"human": "user", "gpt": "assistant", "model": "assistant", "developer": "system"} | {
    role: role for role in ("system", "user", "assistant", "tool")
}


def to_text(value: Any) -> str:
    """Format a cell. Missing values are empty, 3.0 is "3", and nested values are JSON."""
    if isinstance(value, str):
        return value
    if value is None or (isinstance(value, float) and math.isnan(value)):
        return ""
    if isinstance(value, float):
        return format(Decimal(repr(value)), "f").removesuffix(".0")
    if isinstance(value, bool | list | dict):
        return json.dumps(value, ensure_ascii=False, default=to_text)
    if isinstance(value, bytes):
        try:
            return value.decode()
        except UnicodeError:
            raise RowError("binary data instead of text") from None
    if isinstance(value, datetime.datetime):
        return str(value).removesuffix(" 00:00:00")
    return str(value)


def is_conversation(value: Any) -> bool:
    """Recognize a list of chat messages, in the OpenAI or the ShareGPT layout."""
    if not (isinstance(value, list) and value and isinstance(value[0], dict)):
        return False
    return value[0].keys() >= {"role", "content"} or value[0].keys() >= {"from", "value"}


def to_messages(value: Any) -> Messages:
    """Convert a cell to messages with `role` and `content`. Plain text is one user message."""
    if not isinstance(value, list):
        return ({"role": "user", "content": to_text(value)},)
    messages = []
    for message in value:
        if not isinstance(message, dict):
            raise RowError("a message must be an object with `role` and `content`")
        role = _ROLES.get(str(message.get("role", message.get("from"))).strip().lower())
        if role is None:
            raise RowError("a message's role must be system, user, assistant or tool")
        content = message.get("content", message.get("value"))
        if isinstance(content, list) and all(isinstance(part, dict) and part.get("text") for part in content):
            content = "\n".join(to_text(part["text"]) for part in content)
        if content is None or isinstance(content, list | dict) or message.get("tool_calls"):
            raise RowError("a message's content must be text; images and tool calls are not supported")
        messages.append({"role": role, "content": to_text(content)})
    return tuple(messages)


def to_answers(value: Any) -> tuple[str, ...]:
    """Convert a cell to its accepted answers. A flat list holds alternatives; a nested one is one JSON answer."""
    if isinstance(value, str):
        return (text,) if (text := value.strip()) else ()
    if is_conversation(value):
        last = to_messages(value)[-1]
        return to_answers(last["content"]) if last["role"] == "assistant" else ()
    if isinstance(value, dict) and isinstance(value.get("text"), list):  # SQuAD
        value = value["text"]
    if not isinstance(value, list) or any(isinstance(item, list | dict) for item in value):
        value = [value]
    return tuple(dict.fromkeys(text for item in value if (text := to_text(item).strip())))
