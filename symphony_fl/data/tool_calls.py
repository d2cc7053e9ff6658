"""Tool definitions and tool calls as message text.

The format is that of Hermes and Qwen: signatures in the system message, and one JSON object per call between
``<tool_call>`` tags. As plain text it works with every chat template. `tasks.tool_format=native` converts it for a
model that has a format of its own (`tools/formats.py`).
"""

from __future__ import annotations

from typing import Any

from symphony_fl.data.errors import RowError
from symphony_fl.data.values import parse_nested, to_text

CALL_START = "<tool_call>"
CALL_END = "</tool_call>"

_INSTRUCTIONS = (
    "# Tools\n\nYou may call one or more functions to assist with the user query.\n\n"
    "You are provided with function signatures within <tools></tools> XML tags:\n<tools>\n{signatures}\n</tools>\n\n"
    "For each function call, return a json object with function name and arguments within <tool_call></tool_call> "
    'XML tags:\n<tool_call>\n{{"name": <function-name>, "arguments": <args-json-object>}}\n</tool_call>'
)


def format_tools(tools: Any) -> str:
    """Return the system text that offers a row's tools, or an empty string if it has none. Raises `RowError`."""
    tools = _decode(tools, "the tools") or []
    tools = [_decode(tool, "the tools") for tool in (tools if isinstance(tools, list) else [tools])]
    if not all(isinstance(tool, dict) for tool in tools):
        raise RowError("the tools must be a list of JSON objects")
    signatures = "\n".join(to_text(_drop_nulls(tool)) for tool in tools)
    return _INSTRUCTIONS.format(signatures=signatures) if tools else ""


def split_tools(system: str) -> tuple[str, list[dict[str, Any]]]:
    """Return a system text without the part from `format_tools`, and the signatures of that part's tools."""
    start, end = _INSTRUCTIONS.format(signatures="\0").split("\0")
    before, _, rest = system.partition(start)
    lines, has_end, after = rest.partition(end)
    tools: list[Any] = [parse_nested(line) for line in lines.split("\n")]
    tools = [tool.get("function", tool) if isinstance(tool, dict) else None for tool in tools]
    if not has_end or not all(isinstance(tool, dict) for tool in tools):
        return system, []
    return (before + after).strip(), tools


def read_calls(value: Any) -> list[dict[str, Any]]:
    """Return one or several calls as objects with `name` and `arguments`. Raises `RowError` if one is malformed.

    OpenAI's `function` wrapper, arguments in a JSON string, and Llama's `parameters` are accepted.
    """
    value = _decode(value, "the tool calls")
    calls = []
    for item in value if isinstance(value, list) else [value]:
        call = item.get("function") or item if isinstance(item, dict) else None
        if not isinstance(call, dict) or not isinstance(call.get("name"), str):
            raise RowError("a tool call must be an object with `name` and `arguments`")
        arguments = _decode(call.get("arguments", call.get("parameters")), "a tool call's arguments")
        if not isinstance(arguments, dict | None):
            raise RowError("a tool call's arguments must be an object")
        calls.append({"name": call["name"], "arguments": arguments or {}})
    return calls


def format_calls(value: Any) -> str:
    """Return the text of an assistant message that makes these calls. Raises `RowError`."""
    calls = _drop_nulls(read_calls(value))
    return "\n".join(f"{CALL_START}\n{to_text(call)}\n{CALL_END}" for call in calls)


def _decode(value: Any, subject: str) -> Any:
    """Parse a string as a list or object (None if blank or null), and return other values unchanged.

    Raises a `RowError` that names `subject` if the string is neither.
    """
    if not isinstance(value, str):
        return value
    decoded = parse_nested(value)
    if decoded is None and value.strip() not in ("", "null"):
        raise RowError(f"{subject} must be valid JSON")
    return decoded


def _drop_nulls(value: Any) -> Any:
    """Remove null fields, with which Arrow pads every object to the fields of all rows."""
    if isinstance(value, dict):
        return {key: _drop_nulls(item) for key, item in value.items() if item is not None}
    return list(map(_drop_nulls, value)) if isinstance(value, list) else value
