"""Messages as datasets publish them: with tool calls, reasoning fields, loss weights, or as history pairs."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from symphony_fl.data.errors import RowError
from symphony_fl.data.tool_calls import format_calls
from symphony_fl.data.values import Messages, get_role, is_conversation, parse_nested, to_messages, to_text

THINK_START = "<think>"
THINK_END = "</think>"
REASONING_NAMES = ("reasoning_content", "reasoning", "thinking", "chain_of_thought", "complex_cot", "cot")


def unpack_conversation(value: Any) -> Any:
    """Return the messages of a cell that nests them in a list or writes them as JSON, or else the cell itself."""
    unpacked = value
    if isinstance(value, str) and value.startswith(("[{", "[[{")):
        unpacked = parse_nested(value)
    if isinstance(unpacked, list) and len(unpacked) == 1 and isinstance(unpacked[0], list):  # BFCL
        unpacked = unpacked[0]
    return unpacked if is_conversation(unpacked) else value


def flatten_messages(value: Any) -> Any:
    """Return a copy of a conversation with its tool calls, and its last message's reasoning, written as content.

    A value that is not a conversation is returned unchanged.
    """
    if not is_conversation(value):
        return value
    return [
        _flatten(message, is_last=index == len(value)) if isinstance(message, dict) else message
        for index, message in enumerate(_order_results(value), start=1)
    ]


def _order_results(messages: list[Any]) -> list[Any]:
    """Return the messages with each turn's results in the order of its calls, if they name them by id."""
    ordered = list(messages)
    for start, message in enumerate(messages, start=1):
        calls = message.get("tool_calls") if isinstance(message, dict) else None
        if not isinstance(calls, list):
            continue
        ids = [call["id"] for call in calls if isinstance(call, dict) and call.get("id") is not None]
        results = []
        for result in messages[start : start + len(ids)]:
            if not isinstance(result, dict) or result.get("tool_call_id") not in ids:
                break
            results.append(result)
        ordered[start : start + len(results)] = sorted(
            results, key=lambda one: ids.index(one["tool_call_id"])
        )
    return ordered


def list_replies(value: Any) -> list[int]:
    """Return the positions of the assistant messages that follow a user's and are not excluded by `weight: 0`."""
    positions = []
    is_asked = False
    for index, message in enumerate(value if isinstance(value, list) else ()):
        if isinstance(message, dict):
            is_asked |= get_role(message) == "user"
            if is_asked and _is_reply(message) and 0 not in (message.get("weight"), message.get("train")):
                positions.append(index)
    return positions


def read_history(value: Any) -> Messages:
    """Return earlier turns, given as messages or as [user, assistant] pairs. Raises `RowError`."""
    if not to_text(value).strip():
        return ()
    value = parse_nested(value) if isinstance(value, str) else value
    if is_conversation(value):
        return to_messages(flatten_messages(value))
    if not isinstance(value, list) or not all(
        isinstance(pair, list | tuple) and len(pair) == 2 for pair in value
    ):
        raise RowError("the history must be a list of messages or of [user, assistant] pairs")
    return tuple(
        {"role": role, "content": to_text(text)}
        for pair in value
        for role, text in zip(("user", "assistant"), pair, strict=True)
    )


def add_reasoning(answer: str, reasoning: str) -> str:
    """Put reasoning before an answer that has none, in one ``<think>`` block."""
    reasoning = reasoning.strip().removeprefix(THINK_START).removesuffix(THINK_END).strip()
    if not reasoning or not answer.strip() or THINK_END in answer:
        return answer
    return f"{THINK_START}\n{reasoning}\n{THINK_END}\n\n{answer.lstrip()}"


def _is_reply(message: Mapping[str, Any]) -> bool:
    """Return whether the model wrote a message: an assistant turn, or ShareGPT's `function_call`."""
    return get_role(message) == "assistant" or message.get("from") == "function_call"


def _flatten(message: Mapping[str, Any], *, is_last: bool) -> dict[str, Any]:
    """Return a message as `role` and `content`, with tool calls as text and, if `is_last`, its reasoning."""
    role = message.get("role", message.get("from"))
    content = message.get("content", message.get("value"))
    calls = message.get("tool_calls") or message.get("function_call")
    if role == "function_call":  # ShareGPT
        calls = content
        content = ""
    if role in ("observation", "function") or get_role(message) == "tool":
        return {"role": "tool", "content": to_text(content) if isinstance(content, dict) else content}
    if not _is_reply(message):
        return {"role": role, "content": content}
    (reply,) = to_messages([{"role": "assistant", "content": content or ("" if calls else content)}])
    text = "\n".join(filter(None, (reply["content"], format_calls(calls) if calls else "")))
    reasoning = next((to_text(message[name]) for name in REASONING_NAMES if message.get(name)), "")
    return {"role": "assistant", "content": add_reasoning(text, reasoning) if is_last else text}
