"""The columns besides prompt and answer that published datasets use: system, history, tools, options and others."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from symphony_fl.data.choices import Choices
from symphony_fl.data.errors import RowError
from symphony_fl.data.names import normalize_name, select_names
from symphony_fl.data.tool_calls import format_tools
from symphony_fl.data.turns import REASONING_NAMES, read_history
from symphony_fl.data.values import Messages, to_text

Row = Mapping[str, Any]

CHOICE_NAMES = ("choices", "options", "endings")
SYSTEM_NAMES = ("system", "system_prompt", "system_message")
HISTORY_NAMES = ("history", "chat_history")
TOOL_NAMES = ("tools", "functions", "function")
FLAG_NAMES = ("label", "kto_tag", "is_correct", "correct", "is_good", "accepted")

_OPTION_COLUMN = re.compile(r"(?:(?:op|option|choice|ending)_?(?:[a-j]|\d)|[a-j])")


@dataclass(frozen=True)
class Layout:
    """The column of each part of a row; empty where there is none.

    Attributes
    ----------
    flag : a column of true and false that marks good and bad replies, as in KTO
    """

    system: str = ""
    history: str = ""
    tools: str = ""
    reasoning: str = ""
    flag: str = ""
    choices: Choices | None = None

    def list_columns(self) -> dict[str, tuple[str, ...]]:
        """Return the names of the columns in use, keyed by purpose: "system", "history", "options" and so on."""
        single = {
            "system": self.system,
            "history": self.history,
            "tools": self.tools,
            "reasoning": self.reasoning,
            "good or bad": self.flag,
        }
        columns: dict[str, tuple[str, ...]] = {part: (name,) for part, name in single.items() if name}
        return columns | ({"options": self.choices.columns} if self.choices else {})

    def add_context(self, messages: Messages, row: Row) -> Messages:
        """Return `messages` preceded by the row's history and by one system message with all system text and tools.

        Raises `RowError` if the history or the tools are malformed.
        """
        history = read_history(row.get(self.history)) if self.history else ()
        systems = [to_text(row.get(self.system))] if self.system else []
        turns = list(history)
        if turns and turns[0]["role"] == "system":
            systems.append(turns.pop(0)["content"])
        if messages[0]["role"] == "system":
            systems = [*systems, messages[0]["content"]]
            messages = messages[1:]
        if self.tools and not any("<tools>" in text for text in systems):
            systems.append(format_tools(row.get(self.tools)))
        system = "\n\n".join(dict.fromkeys(filter(str.strip, systems)))
        return (*([{"role": "system", "content": system}] if system else []), *turns, *messages)


def detect_layout(names: Sequence[str], sample: Sequence[Row], *, has_replies: bool, is_chat: bool) -> Layout:
    """Find the system, history, tool, reasoning, flag and option columns among the unused columns `names`.

    A column needs a usual name, and at least half of its sampled values must have the right form.

    Parameters
    ----------
    has_replies : the answers are a model's replies, which a flag can mark as bad
    is_chat : the prompts are messages, which list their own options
    """

    def find(wanted: Sequence[str], read: Callable[[Any], object]) -> str:
        """Return the first column with a `wanted` name whose sampled values `read` accepts, or an empty string."""
        candidates = (name for key in wanted for name in select_names(names, key))
        return next((name for name in candidates if _is_readable(sample, name, read)), "")

    return Layout(
        system=find(SYSTEM_NAMES, _require_text),
        history=find(HISTORY_NAMES, read_history),
        tools=find(TOOL_NAMES, format_tools),
        reasoning=find(REASONING_NAMES, _require_text),
        flag=next(iter(find_flags(names, sample)), "") if has_replies else "",
        choices=None if is_chat else _detect_choices(names, sample),
    )


def find_flags(names: Sequence[str], sample: Sequence[Row]) -> list[str]:
    """Return the columns that may mark replies as good or bad. Numbers do not count: they may be class indices."""
    return [
        name
        for name in select_names(names, *FLAG_NAMES)
        if (values := {to_text(row.get(name)).lower() for row in sample} - {""})
        and values <= {"true", "false"}
    ]


def _detect_choices(names: Sequence[str], sample: Sequence[Row]) -> Choices | None:
    """Return the multiple-choice options: one list column, else two or more columns such as `option_a`, or None."""
    for name in select_names(names, *CHOICE_NAMES):
        choices = Choices((name,))
        if _is_readable(sample, name, lambda value: choices.read_options({name: value})):  # noqa: B023
            return choices
    columns = sorted(
        (name for name in names if _OPTION_COLUMN.fullmatch(normalize_name(name))), key=normalize_name
    )
    return Choices(tuple(columns)) if len(columns) >= 2 else None


def _is_readable(sample: Sequence[Row], name: str, read: Callable[[Any], object]) -> bool:
    """Return whether `read` raises `RowError` for at most half of the column's non-empty sampled values."""
    values = [row[name] for row in sample if row.get(name) not in (None, "")]
    failures = 0
    for value in values:
        try:
            read(value)
        except RowError:
            failures += 1
    return failures <= len(values) / 2


def _require_text(value: Any) -> None:
    """Raise RowError unless the value is a string."""
    if not isinstance(value, str):
        raise RowError("must be text")
