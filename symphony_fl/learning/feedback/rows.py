"""Rows of published feedback datasets. A row's columns determine its kind:

    chosen, rejected                      a preference; without a prompt, both sides start with it
    response_A, response_B, preferred     a preference, as in section 5.4.3 of the paper
    data, annotations                     a Label Studio task: one preference per annotator
    completion or messages, with a rating a reward
    completion or messages                a demonstration
    text                                  a document

Prompts and completions are text or chat messages. A prompt of several messages is stored as their JSON.
"""

from __future__ import annotations

import math
import os
import re
import unicodedata
from collections.abc import Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Any

from symphony_fl.data.conversations import ASSISTANT_TURN, encode_conversation, parse_transcript
from symphony_fl.data.errors import RowError
from symphony_fl.data.names import list_names, normalize_name
from symphony_fl.data.values import Messages, is_conversation, to_messages, to_text
from symphony_fl.learning.feedback.contents import (
    MAX_ITEMS,
    Content,
    Demonstration,
    Document,
    Preference,
    RecordError,
    Reward,
    check_text,
    shown,
)

FIELDS = {
    "prompt": ("prompt", "question", "instruction", "query", "problem", "input"),
    "input": ("input",),
    "system": ("system", "system_prompt"),
    "messages": ("messages", "conversations", "conversation"),
    "chosen": ("chosen", "chosen_response"),
    "rejected": ("rejected", "rejected_response"),
    "completion": ("completion", "response", "output", "answer"),
    "label": ("label",),
    "reward": ("reward", "score", "rating"),
    "response_A": ("response_a",),
    "response_B": ("response_b",),
    "preferred": ("preferred",),
    "rationale": ("rationale",),
    "text": ("text",),
}
"""Field -> the normalized names of the columns that can hold it, in order of precedence."""

_LABELS = dict.fromkeys(("true", "yes", "1", "1.0"), 1.0) | dict.fromkeys(("false", "no", "0", "0.0"), 0.0)
_DECIMAL_COMMA = re.compile(r"-?(0,\d+|\d+,\d\d?)")  # 1,234 is ambiguous
_GROUPED_DIGITS = re.compile(r"-?\d{1,3}([,. ])\d{3}(\1\d{3})*(?!\1)[.,]\d+")
_RATING = re.compile(r"-?\d{1,3}([.,]\d+)?|true|false|yes|no", re.IGNORECASE)
_IDENTIFIER = re.compile(r"(?i:(^|[\W_])(id|idx|index|unnamed)($|[\W_]))|Id$|^$")
_normalize = lru_cache(maxsize=256)(normalize_name)


class FeedbackRow:
    """One row, which tracks the columns that were read. `columns` maps fields to column names, or to none."""

    def __init__(self, values: Mapping[str, Any], columns: Mapping[str, str] | None = None) -> None:
        self._values = values
        self._unused = dict.fromkeys(values)
        by_name = {_normalize(name): name for name in reversed(list(values))}
        self._named = {}
        for field, name in (columns or {}).items():
            if name and _normalize(name) not in by_name:
                raise RecordError(f"no column {name!r} for {field}; the columns are {list_names(values)}")
            self._named[field] = name and by_name[_normalize(name)]
        self._by_name = {key: name for key, name in by_name.items() if name not in self._named.values()}

    def list_ignored(self) -> list[str]:
        """Return the columns that hold a value and were not read."""
        return [name for name in self._unused if not _is_empty(self._values[name])]

    def is_recognized(self) -> bool:
        """Return whether the row has the columns of any kind of feedback."""
        fields = ("chosen", "rejected", "response_A", "response_B", "completion", "messages", "text")
        return self._is_task() or any(map(self._find, fields))

    def read_contents(self) -> list[Content]:
        """Parse the row into one content, or one preference per annotator of a Label Studio task.

        Raises `RecordError` with the column and the fix.
        """
        if not self.is_recognized():
            raise RecordError(
                f"found no feedback in the columns {list_names(self._values)}; expected chosen and rejected, "
                "completion, messages or text. Add a header, or name a column with --column FIELD=NAME"
            )
        try:
            return self._read_task() if self._is_task() else [self._read_content()]
        except RowError as error:
            raise RecordError(str(error)) from None

    def _read_content(self) -> Content:
        """Parse the row as a preference, document, reward or demonstration, depending on its columns."""
        if any(map(self._find, ("response_A", "response_B"))) and not self._find("chosen"):
            return self._read_comparison()
        answered = self._has_value("completion") or self._has_value("messages")
        if self._find("chosen") or self._find("rejected"):
            if self._has_value("chosen") or self._has_value("rejected") or not answered:
                return self._read_preference()
        if not (self._find("completion") or self._find("messages") or self._find("prompt")):
            return Document("", self._take_text("text"))
        if self._find("messages") and not self._has_value("completion"):
            history, completion = self._take_reply("messages")
        else:
            history, completion = self._take_reply("completion")
        prompt = self._take_prompt(history)
        if self._find("label") and "reward" not in self._named:
            return Reward(prompt, completion, self._take_label())
        if self._find("reward"):
            return Reward(prompt, completion, self._take_reward())
        for name in () if "reward" in self._named else self.list_ignored():
            if _RATING.fullmatch(str(self._values[name]).strip()) and not _IDENTIFIER.search(name):
                raise RecordError(
                    f"{name} = {shown(self._values[name])}: may rate the completion, which would count as ideal; "
                    f"import with --column reward={name}, or with --column reward= if no column is a rating"
                )
        return Demonstration(prompt, completion)

    def _read_comparison(self) -> Preference:
        """Parse a preference from `response_A`, `response_B` and `preferred`, which must be A or B."""
        name, value = self._take("preferred")
        side = value.strip().upper() if isinstance(value, str) else ""
        if side not in ("A", "B"):
            raise RecordError(f"{name} = {shown(value)}: must be 'A' or 'B'")
        first = self._take_text("response_A")
        second = self._take_text("response_B")
        chosen, rejected = (first, second) if side == "A" else (second, first)
        return Preference(self._take_prompt(), chosen, rejected, self._take_optional("rationale"))

    def _read_preference(self) -> Preference:
        """Parse a preference from `chosen` and `rejected`.

        The prompt is their shared conversation, or else the prompt column, or else their common prefix of whole words.
        """
        history, chosen = self._take_reply("chosen")
        other, rejected = self._take_reply("rejected")
        if history != other:
            raise RecordError("chosen and rejected: must have the same messages before the final reply")
        if not history and (split := _split_transcripts(chosen, rejected)):
            history, chosen, rejected = split
        if history or self._find("prompt") or self._find("messages"):
            return Preference(self._take_prompt(history), chosen, rejected)
        # TRL's implicit prompt. With other text in the row, a shared beginning is more likely a coincidence.
        common = os.path.commonprefix([chosen, rejected])
        prompt = common[: max(map(common.rfind, " \n"))].rstrip() if re.search("[ \n]", common) else ""
        if not prompt or any(isinstance(self._values[name], str) for name in self.list_ignored()):
            raise self._describe_missing("prompt")
        return Preference(prompt, chosen[len(prompt) :], rejected[len(prompt) :])

    def _take_prompt(self, history: Messages = ()) -> str:
        """Read the prompt, with any system message, in its stored form: plain text or the JSON of a conversation.

        `history`, the messages before the reply in the reply's own column, takes precedence over the prompt column.
        """
        messages = history
        if not history:
            field = "messages" if self._find("messages") and not self._has_value("prompt") else "prompt"
            name, value = self._take(field)
            if is_conversation(value):
                messages = to_messages(value)
            else:
                text = "\n\n".join(filter(None, (_to_text(name, value), self._take_input(name))))
                check_text(name, text if text.strip() else "")
                messages = to_messages(text)
        elif name := self._find("prompt"):
            if self._values[name] in (list(history), *(message["content"] for message in history)):
                self._unused.pop(name)  # UltraFeedback repeats the prompt
        if messages[-1]["role"] == "assistant" or not any(
            message["role"] == "user" and message["content"].strip() for message in messages
        ):
            raise RecordError("prompt: must have a user message, and must not end with an assistant message")
        if messages[0]["role"] != "system" and (system := self._take_optional("system")):
            messages = ({"role": "system", "content": system}, *messages)
        return encode_conversation(messages)

    def _take_input(self, prompt_column: str) -> str:
        """Read the input that follows an Alpaca instruction."""
        follows = _normalize(prompt_column) == "instruction" or "input" in self._named
        return self._take_optional("input") if follows else ""

    def _take_reply(self, field: str) -> tuple[Messages, str]:
        """Read a reply, and the messages that precede it in the same column."""
        name, value = self._take(field)
        listed = [value] if isinstance(value, dict) else value
        if not is_conversation(listed):
            if field == "messages":
                raise RecordError(
                    f"{name} = {shown(value)}: must be a list of messages with role and content"
                )
            return (), _to_text(name, value)
        *history, reply = to_messages(listed)
        if reply["role"] != "assistant":
            raise RecordError(f"{name}: must end with an assistant message")
        if history and not any(message["role"] == "user" for message in history):
            raise RecordError(f"{name}: must be one assistant message, or a conversation with a user message")
        return tuple(history), reply["content"]

    def _take_label(self) -> float:
        """Read a binary label (true/false, yes/no or 1/0) as 1.0 or 0.0, or raise `RecordError`."""
        name, value = self._take("label")
        label = _LABELS.get(to_text(value).strip().lower())
        if label is None:
            raise RecordError(
                f"{name} = {shown(value)}: must be true, false, 1 or 0; for scores, pass --column reward={name}"
            )
        return label

    def _take_reward(self) -> float:
        """Read a finite reward, accepting decimal commas, grouped digits and binary labels, or raise `RecordError`."""
        name, value = self._take("reward")
        text = unicodedata.normalize("NFKC", to_text(value)).strip().lower()
        text = text.replace("\N{MINUS SIGN}", "-")
        if grouped := _GROUPED_DIGITS.fullmatch(text):
            text = text.replace(grouped[1], "").replace(",", ".")
        elif _DECIMAL_COMMA.fullmatch(text):
            text = text.replace(",", ".")
        with suppress(ValueError):
            if math.isfinite(reward := float(_LABELS.get(text, text))):
                return reward
        raise RecordError(f"{name} = {shown(value)}: must be a number, such as 0.5")

    def _is_task(self) -> bool:
        """Return whether the row is a Label Studio task."""
        return "annotations" in self._values and "data" in self._values

    def _read_task(self) -> list[Content]:
        """Parse a Label Studio task into one preference per annotation that selects a side, or raise `RecordError`."""
        data = self._values["data"]
        annotations = self._values["annotations"]
        del self._unused["data"], self._unused["annotations"]
        if not isinstance(data, dict) or not {"prompt", "answer1", "answer2"} <= data.keys():
            raise RecordError("data: must contain prompt, answer1 and answer2")
        if isinstance(annotations, list) and len(annotations) > MAX_ITEMS:
            raise RecordError(f"annotations: one task has {len(annotations)}; the limit is {MAX_ITEMS}")
        sides = list(filter(None, map(_find_side, annotations))) if isinstance(annotations, list) else []
        if not sides:
            raise RecordError("annotations: must select 'left' or 'right' in a result of type 'pairwise'")
        others = {f"data.{key}": data[key] for key in data if key not in ("prompt", "answer1", "answer2")}
        self._values = {**self._values, **others}
        self._unused |= dict.fromkeys(others)
        order = {"left": ("answer1", "answer2"), "right": ("answer2", "answer1")}
        return [Preference(data["prompt"], *(data[name] for name in order[side])) for side in sides]

    def _find(self, field: str) -> str:
        """Return the name of a field's column, or an empty string."""
        if field in self._named:
            return self._named[field]
        return next((self._by_name[name] for name in FIELDS[field] if name in self._by_name), "")

    def _has_value(self, field: str) -> bool:
        """Return whether a field has a column with a non-empty value, without marking the column as read."""
        return bool(name := self._find(field)) and not _is_empty(self._values[name])

    def _take(self, field: str) -> tuple[str, Any]:
        """Mark a field's column as read and return its name and value. Raise `RecordError` if absent, None or NaN."""
        name = self._find(field)
        if not name:
            raise self._describe_missing(field)
        self._unused.pop(name, None)
        value = self._values[name]
        if value is None or value != value:  # NaN
            raise RecordError(f"{name}: has no value; fill it in or remove the row")
        return name, value

    def _take_text(self, field: str) -> str:
        """Mark a field's column as read and return its text. Raises `RecordError` if it is missing or not a scalar."""
        return _to_text(*self._take(field))

    def _take_optional(self, field: str) -> str:
        """Read a field as text, or return an empty string if its column is absent or empty."""
        return self._take_text(field) if self._has_value(field) else ""

    def _describe_missing(self, field: str) -> RecordError:
        """Return, without raising it, the error for a field that has no column. It lists the row's columns."""
        return RecordError(
            f"{field}: missing; add it, or pass --column {field}=NAME with one of {list_names(self._values)}"
        )


def _is_empty(value: Any) -> bool:
    """Return whether a value is None, NaN, or an empty string, list or dict. Zero and False are not empty."""
    return value is None or value in ("", [], {}) or value != value  # NaN


def _to_text(name: str, value: Any) -> str:
    """Convert a scalar cell of the named column to text; raise `RecordError` for a list or dict."""
    if isinstance(value, list | dict):
        raise RecordError(f"{name} = {shown(value)}: must be text, or messages with role and content")
    return to_text(value)


def _split_transcripts(chosen: str, rejected: str) -> tuple[Messages, str, str] | None:
    """Split two HH transcripts into their shared messages and both replies; return None for other texts.

    The split is at the last shared assistant turn, since a reply may itself contain turns. Raises `RecordError` if
    there is none.
    """
    if not (parse_transcript(chosen[:100]) and parse_transcript(rejected[:100])):
        return None
    start = os.path.commonprefix([chosen, rejected]).rfind(ASSISTANT_TURN)
    if start < 0:
        raise RecordError("chosen and rejected: must have the same turns before the final 'Assistant:' reply")
    end = start + len(ASSISTANT_TURN)
    return parse_transcript(chosen[:start]), chosen[end:].strip(), rejected[end:].strip()


def _find_side(annotation: object) -> str:
    """Return the side that a Label Studio annotation selects: left, right or an empty string."""
    results = annotation.get("result") if isinstance(annotation, dict) else None
    for result in results if isinstance(results, list) else ():
        if isinstance(result, dict) and result.get("type") == "pairwise":
            value = result.get("value")
            side = value.get("selected") if isinstance(value, dict) else None
            return side if side in ("left", "right") else ""
    return ""
