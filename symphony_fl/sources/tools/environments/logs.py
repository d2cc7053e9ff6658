"""Logged conversations as tasks. An episode starts at the first request, and the rest is its demonstration."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from symphony_fl.data.errors import RowError
from symphony_fl.data.layouts import HISTORY_NAMES, TOOL_NAMES
from symphony_fl.data.names import normalize_name, select_names
from symphony_fl.data.tables import Table
from symphony_fl.data.tool_calls import CALL_START, format_calls
from symphony_fl.data.turns import flatten_messages, list_replies, unpack_conversation
from symphony_fl.data.values import is_conversation, parse_nested, to_messages, to_text
from symphony_fl.learning.skills.structured import find_calls
from symphony_fl.tools.arguments import get_cell

DEMONSTRATION = "_demonstration"
ORIGINAL = "_original"  # the cells that were replaced, by column
FOLLOW_UPS = "follow_ups"

Row = Mapping[str, Any]


def split_logs(table: Table, prompt: str, *, answers_by_calls: bool, is_protected: bool) -> Table:
    """Return the table with each log reduced to its request and one answer: its last reply, or all its calls.

    Among logs, a conversation without tools is one too, unless rows must be read independently.
    """
    if not any(_shows_tools(row, _find_column(row, prompt)) for row in table):
        return table

    def split(row: dict[str, Any]) -> dict[str, Any]:
        column = _find_column(row, prompt)
        is_log = column and (not is_protected or _shows_tools(row, column))
        return _split_log(row, column, answers_by_calls) if is_log else row

    return table.map_rows(split)


def get_demonstration(row: Row) -> list[dict[str, Any]]:
    """Return the messages after a row's request. They are nested, so that no reader takes them for the prompt."""
    return list(row[DEMONSTRATION]["turns"]) if row.get(DEMONSTRATION) else []


def list_calls(messages: Sequence[Row]) -> list[dict[str, Any]]:
    """Return the calls of a demonstration, without those of weight 0."""
    texts = [one["content"] for one in messages if one["role"] == "assistant" and one.get("weight") != 0]
    return [call for text in texts if CALL_START in text for call in find_calls(text) or ()]


def pair_results(messages: Sequence[Row]) -> list[tuple[dict[str, Any], str]]:
    """Return the calls of a demonstration, each with its result."""
    pairs = []
    waiting: list[dict[str, Any]] = []
    for message in messages:
        if message["role"] != "tool":
            waiting = list_calls([message])
        elif waiting:
            pairs.append((waiting.pop(0), message["content"]))
    return pairs


def list_follow_ups(row: Row) -> list[str]:
    """Return the user's further messages: those of a row's log, then those of its column `FOLLOW_UPS`."""
    logged = [one["content"] for one in get_demonstration(row) if one["role"] == "user"]
    cell = get_cell(row, FOLLOW_UPS)
    if isinstance(cell, str) and isinstance(parsed := parse_nested(cell), list):
        cell = parsed
    items = cell if isinstance(cell, list) else [cell]
    texts = [to_text(item.get("content", item) if isinstance(item, dict) else item) for item in items]
    return [*logged, *filter(str.strip, texts)]


def _find_column(row: Row, prompt: str) -> str:
    """Return the column of a conversation with a reply, if any. As in TRL, one named `prompt` is only a history."""
    for name in select_names(row, normalize_name(prompt) or "prompt") or row:
        value = unpack_conversation(row[name])
        if (
            normalize_name(name) not in ("prompt", *HISTORY_NAMES)
            and is_conversation(value)
            and list_replies(value)
        ):
            return name
    return ""


def _shows_tools(row: Row, column: str) -> bool:
    """Return whether a row has a conversation, and offers or calls tools."""
    if not column:
        return False
    if any(row[name] for name in select_names(row, *TOOL_NAMES)):
        return True
    try:
        return bool(list_calls(to_messages(flatten_messages(unpack_conversation(row[column])))))
    except RowError:
        return False


def _split_log(row: Row, column: str, answers_by_calls: bool) -> dict[str, Any]:
    """Return a log's row as a task. Messages after the last reply are left out. Raises RowError."""
    value = unpack_conversation(row[column])
    replies = list_replies(value)
    messages = to_messages(flatten_messages(value))[: replies[-1] + 1]
    demonstration: list[dict[str, Any]] = []
    for index, message in enumerate(messages[replies[0] :], start=replies[0]):
        if message["role"] == "system":
            raise RowError("a system message follows a reply; move it to the start")
        if demonstration and message["role"] == demonstration[-1]["role"] != "tool":
            demonstration[-1]["content"] += f"\n{message['content']}"
        else:
            demonstration.append(message | {"weight": int(index in replies)})
    calls = list_calls(demonstration)
    answer = format_calls(calls) if calls and answers_by_calls else messages[-1]["content"]
    task = [*messages[: replies[0]], {"role": "assistant", "content": answer}]
    return {**row, column: task, DEMONSTRATION: {"turns": demonstration}, ORIGINAL: {column: row[column]}}
