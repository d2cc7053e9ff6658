"""Conversations written as text: JSON, and the Human/Assistant transcripts of Anthropic's HH-RLHF."""

from __future__ import annotations

import ast
import json
import re
from collections.abc import Mapping, Sequence
from typing import Any

from symphony_fl.data.errors import RowError
from symphony_fl.data.values import Messages, is_conversation, to_messages

ASSISTANT_TURN = "\n\nAssistant:"

_SPEAKER = re.compile(r"(?:\A|\n\n)(Human|Assistant):")
_MESSAGE_LIST = re.compile(r"""\[\s*\{\s*["'](role|content|from|value)["']\s*:""")


def encode_conversation(messages: Sequence[Mapping[str, Any]]) -> str:
    """Return the text that stands for a conversation: its only message, or else its JSON."""
    if len(messages) == 1:
        return str(messages[0]["content"])
    return json.dumps(
        [{"role": message["role"], "content": message["content"]} for message in messages], ensure_ascii=False
    )


def decode_conversation(text: str) -> Messages:
    """Return the messages of JSON written by `encode_conversation`, or none for any other text."""
    if not text.startswith('[{"role": '):
        return ()
    try:
        messages = to_messages(json.loads(text))
    except (ValueError, RecursionError):
        return ()
    return messages if encode_conversation(messages) == text else ()


def parse_transcript(text: str) -> Messages:
    """Return the messages of a transcript that starts with `Human:`, or none for any other text."""
    before, *turns = _SPEAKER.split(text.strip())
    if before or turns[:1] != ["Human"]:
        return ()
    return tuple(
        {"role": "user" if speaker == "Human" else "assistant", "content": content.strip()}
        for speaker, content in zip(turns[::2], turns[1::2], strict=True)
    )


def parse_cell(cell: str) -> Any:
    """Return the messages in a spreadsheet cell, as JSON or as pandas writes them, or else the cell itself."""
    if not _MESSAGE_LIST.match(cell):
        return cell
    for parse in (json.loads, _parse_repr):
        try:
            value = parse(cell)
        except (ValueError, SyntaxError, TypeError, RecursionError, MemoryError):
            continue
        return value if is_conversation(value) else cell
    raise RowError(f"{cell[:40]!r} starts a list of messages but is not valid JSON; save the data as JSONL")


def _parse_repr(cell: str) -> Any:
    return ast.literal_eval(cell.replace("}\n {", "}, {"))  # NumPy omits the commas
