"""Guesses of a turn's next tokens, for speculative decoding. A wrong guess costs time and changes no answer.

Most of a call is known in advance, and values and replies repeat the conversation.
"""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from functools import lru_cache
from typing import NamedTuple

from symphony_fl.tools.conversation import encode_call
from symphony_fl.tools.evidence import Evidence
from symphony_fl.tools.formats import Signature, ToolFormat

MAX_GUESS = 14  # tokens
# The characters of the turn's end that the conversation has, and the tokens to copy
COPIES = ((24, 10), (12, 3), (6, 2))
LONG_VALUE = 24  # characters, from which a value is a passage and not a name
_MARK = 975318642
_WORD_END = re.compile(r"\w*")
_NAME_END = re.compile(r"\w*(?: [A-Z]\w+)*")


class _Layout(NamedTuple):
    """The text around a parameter's value.

    Attributes
    ----------
    opening : from its name to the value.
    links : from the value to that of each other parameter, and to the call's end under "".
    """

    opening: str
    links: dict[str, str]


class Guesser:
    """Continues a turn as the call of one of the `tools` would, or as the conversation does."""

    def __init__(self, tool_format: ToolFormat, tools: Sequence[Signature], evidence: Evidence) -> None:
        self._format = tool_format
        self._tools = tools
        self._evidence = evidence

    def __call__(self, ids: Sequence[int]) -> list[int]:
        written = self._format.tokenizer.decode(ids)
        if rest := self._continue_call(written):
            return self._encode(rest)[:MAX_GUESS]
        text = self._evidence.text
        for size, count in COPIES:
            if len(written) >= size and (start := text.rfind(written[-size:])) >= 0:
                return self._encode(text[start + size :][: 8 * count])[:count]
        return []

    def _continue_call(self, written: str) -> str:
        """Return the text up to the next value or the call's end; nothing if no argument is being written."""
        named = [tool for tool in self._tools if tool["name"] in written]
        if not named:
            return ""
        tool = max(named, key=lambda one: (written.rfind(one["name"]), len(one["name"])))
        own = written.rpartition(tool["name"])[2]
        layouts = _lay_out(self._format, json.dumps(tool))
        ends = {name: len(own) - len(own.rpartition(one.opening)[2]) for name, one in layouts.items()}
        if not any(ends.values()):
            return ""
        name = max(ends, key=lambda name: (ends[name], len(name)))
        tail = own[ends[name] :]
        required = tool["parameters"].get("required", ())
        following = sorted(
            (other for other in layouts[name].links if not ends.get(other)),
            key=lambda other: (other not in required, bool(other)),
        )
        links = [layouts[name].links[other] for other in following]
        for start in range(max(0, len(tail) - max(map(len, links))), len(tail)):
            for link in links:
                if link.startswith(tail[start:]):
                    return link[len(tail) - start :]
        if not tail or len(tail) >= LONG_VALUE:
            return ""
        return self._continue_value(tool["parameters"]["properties"][name], tail) + links[0]

    def _continue_value(self, schema: Signature, start: str) -> str:
        """Return the rest of a choice, a date or a time, or of a word or a name in the conversation."""
        values = list(map(str, schema.get("enum", ())))
        if start[0].isdecimal() and (":" in start or schema.get("format") == "date"):
            mentions = self._evidence.times if ":" in start else self._evidence.days
            values += [reading for readings in mentions for reading in readings]
        for value in values:
            if value.startswith(start):
                return value[len(start) :]
        _, found, after = self._evidence.text.rpartition(start)
        match = (_NAME_END if start[0].isupper() else _WORD_END).match(after if found else "")
        return match[0] if match else ""

    def _encode(self, text: str) -> list[int]:
        return list(self._format.tokenizer.encode(text, add_special_tokens=False, split_special_tokens=False))


@lru_cache(maxsize=256)
def _lay_out(tool_format: ToolFormat, signature: str) -> dict[str, _Layout]:
    """Return the layout of each parameter of a tool."""
    tool = json.loads(signature)
    marks = {
        name: str(_MARK) if schema.get("type", "string") == "string" else _MARK
        for name, schema in tool["parameters"]["properties"].items()
        if name  # "" stands for the call's end
    }

    def split(arguments: dict[str, object]) -> list[str]:
        ids = encode_call(tool_format, tool["name"], arguments)
        return str(tool_format.tokenizer.decode(ids)).split(str(_MARK))

    links = {
        kind: {name: split({"_": kind, name: mark})[1] for name, mark in marks.items()}
        | {"": split({"_": kind})[1]}
        for kind in set(marks.values())
    }
    return {
        name: _Layout(name + links[mark][name].rpartition(name)[2], links[mark])
        for name, mark in marks.items()
    }
