"""Conversion of cells to text, answers and chat messages."""

from __future__ import annotations

import ast
import datetime
import json
import math
import re
from collections.abc import Mapping
from decimal import Decimal
from typing import Any

from symphony_fl.data.errors import RowError

Messages = tuple[dict[str, Any], ...]

# A string or a closing brace, and the gap before the next item where NumPy omits the comma.
_REPR_ITEM = re.compile(r"""('(?:[^'\\]|\\.)*+'|"(?:[^"\\]|\\.)*+"|\})(\s+(?=['"{]))?""")
_ROLES = {"human": "user", "gpt": "assistant", "model": "assistant", "developer": "system"} | {
    role: role for role in ("system", "user", "assistant", "tool")
}


def get_cell(row: Mapping[str, Any], name: str) -> Any:
    """Return the value of a column, or of a nested field by its dotted name. A missing value is None."""
    if name in row or "." not in name:
        return row.get(name)
    for key, value in row.items():
        if isinstance(value, dict) and name.startswith(f"{key}."):
            return get_cell(value, name.removeprefix(f"{key}."))
    return None


def parse_nested(cell: str) -> list[Any] | dict[Any, Any] | None:
    """Return the list or object in a text cell, written as JSON or as Python and NumPy print it, or else None."""
    for parse in (json.loads, _parse_repr):
        try:
            value = parse(cell)
        except ValueError, SyntaxError, TypeError, RecursionError, MemoryError:
            continue
        return value if isinstance(value, list | dict) else None
    return None


def _parse_repr(cell: str) -> Any:
    """Parse a Python literal, restoring the commas that NumPy omits between strings and objects."""
    return ast.literal_eval(_REPR_ITEM.sub(lambda item: item[1] + ("," if item[2] else ""), cell))


def to_text(value: Any) -> str:
    """Format a cell. Missing values are empty, 3.0 is "3", nested values are JSON; binary data raises `RowError`."""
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
    return any(
        value[0].keys() >= keys for keys in ({"role", "content"}, {"role", "tool_calls"}, {"from", "value"})
    )


def get_role(message: Mapping[str, Any]) -> str | None:
    """Return a message's role as system, user, assistant or tool, or None if it is unknown."""
    return _ROLES.get(str(message.get("role", message.get("from"))).strip().lower())


def to_messages(value: Any) -> Messages:
    """Convert a cell to messages with `role` and `content`. Plain text is one user message.

    Raises `RowError` for an unknown role, tool calls, or content that is not text.
    """
    if not isinstance(value, list):
        return ({"role": "user", "content": to_text(value)},)
    messages = []
    for message in value:
        if not isinstance(message, dict):
            raise RowError("a message must be an object with `role` and `content`")
        role = get_role(message)
        if role is None:
            raise RowError("a message's role must be system, user, assistant or tool")
        content = message.get("content", message.get("value"))
        if isinstance(content, list) and all(isinstance(part, dict) and part.get("text") for part in content):
            content = "\n".join(to_text(part["text"]) for part in content)
        if message.get("tool_calls"):
            raise RowError("tool calls are read only from `tasks.rows` with `layout: auto`")
        if content is None or isinstance(content, list | dict):
            raise RowError("a message's content must be text; images are not supported")
        messages.append({"role": role, "content": to_text(content)})
    return tuple(messages)


def to_answers(value: Any) -> tuple[str, ...]:
    """Convert a cell to its distinct, non-empty accepted answers.

    A flat list holds alternatives, and a nested one is one JSON answer. A conversation gives its last message if that
    is the assistant's.
    """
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


def is_deeper(value: Any, levels: int) -> bool:
    """Return whether lists and objects are nested more than `levels` deep."""
    if isinstance(value, dict):
        value = list(value.values())
    if not isinstance(value, list | tuple):
        return False
    return levels == 0 or any(is_deeper(item, levels - 1) for item in value)
