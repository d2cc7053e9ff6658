"""Conversations written as text: JSON, and the Human/Assistant transcripts of Anthropic's HH-RLHF."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from typing import Any

from symphony_fl.data.errors import RowError
from symphony_fl.data.values import Messages, is_conversation, parse_nested, to_messages

ASSISTANT_TURN = "\n\nAssistant:"

_SPEAKER = re.compile(r"(?:\A|\n\n)(Human|Assistant):")
_CHAT_MARKUP = re.compile(r"\s*(?:<s>\s*|<bos>)?(?:<[|｜][^<>\s]{1,40}>|\[INST\]|\[gMASK\]|<start_of_turn>)")
_MESSAGE_LIST = re.compile(r"""\[\s*\{\s*["'](role|content|from|value)["']\s*:""")


def encode_conversation(messages: Sequence[Mapping[str, Any]]) -> str:
    """Return the content of a single message, or the JSON list of the roles and contents of several."""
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
    except ValueError, RecursionError:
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
    """Return the messages in a spreadsheet cell, as JSON or as pandas writes them, or else the cell itself.

    Raises `RowError` if the cell starts like a list of messages but cannot be parsed.
    """
    if not _MESSAGE_LIST.match(cell):
        return cell
    value = parse_nested(cell)
    if value is None:
        raise RowError(
            f"{cell[:40]!r} starts a list of messages but is not valid JSON; save the data as JSONL"
        )
    return value if is_conversation(value) else cell


def has_chat_markup(text: str) -> bool:
    """Return whether a text starts with the markup of some chat template, such as ``<|im_start|>``."""
    return _CHAT_MARKUP.match(text) is not None
