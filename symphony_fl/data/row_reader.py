"""Conversion of one row to a prompt and its answers."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from symphony_fl.data.columns import Columns
from symphony_fl.data.conversations import encode_conversation
from symphony_fl.data.errors import RowError
from symphony_fl.data.labels import LabelMap, fold_label, join_labels
from symphony_fl.data.layouts import Row
from symphony_fl.data.tool_calls import format_calls
from symphony_fl.data.turns import add_reasoning, flatten_messages, list_replies, unpack_conversation
from symphony_fl.data.values import Messages, get_cell, is_conversation, to_answers, to_messages, to_text

WHOLE_ROW = -1
"""The turn of an example that is not an earlier reply of a conversation."""

_ALPACA_LITERALS = ("", "\n\n", "")


class RowPrompt(NamedTuple):
    """The prompt of a row. `Example` describes the fields."""

    text: str
    messages: Messages = ()
    prefill: str = ""


class RowReader:
    """Reads rows by their columns. Every method raises `RowError` for a row that cannot be used.

    Parameters
    ----------
    labels : answers that differ from one of these only in spelling are replaced by it
    multilabel : a list of answers is one answer of several labels, instead of alternatives
    label_map : renames answers, before their spelling is compared
    """

    def __init__(
        self,
        columns: Columns,
        labels: Sequence[str] = (),
        *,
        multilabel: bool = False,
        label_map: LabelMap | None = None,
    ) -> None:
        self._label_map = label_map
        self.columns = columns
        self.multilabel = multilabel
        self._spellings = {fold_label(label): label for label in labels} | {label: label for label in labels}

    def list_turns(self, row: Row, *, every_reply: bool) -> list[int]:
        """Return the replies of a row to train on, as message indices, with `WHOLE_ROW` for the last or only one.

        Earlier replies need `every_reply`. Raises `RowError` if the row is flagged as bad or has no trainable reply.
        """
        columns = self.columns
        layout = self.columns.layout
        if layout is None:
            return [WHOLE_ROW]
        if layout.flag and to_text(row.get(layout.flag)).lower() == "false":
            raise RowError(f"marked as a bad reply in {layout.flag!r}")
        value: Any = (
            unpack_conversation(get_cell(row, columns.prompt)) if columns.answer == columns.prompt else None
        )
        if not is_conversation(value) or not every_reply or layout.flag:  # a flag judges only the last reply
            return [WHOLE_ROW]
        turns = [WHOLE_ROW if turn == len(value) - 1 else turn for turn in list_replies(value)]
        if not turns and self.read_answers(row):
            raise RowError(f"no user message in {columns.prompt!r}, or only replies of weight 0")
        return turns or [WHOLE_ROW]

    def read_prompt(self, row: Row, turn: int = WHOLE_ROW) -> RowPrompt:
        """Return the prompt for the reply at message index `turn`, with the row's system message, history and tools."""
        columns = self.columns
        layout = self.columns.layout
        if not columns.conversational:
            text = self._read_text(row)
            if layout is None or not (layout.system or layout.history or layout.tools):
                return RowPrompt(text)
            messages = layout.add_context(to_messages(text), row)
            return RowPrompt(encode_conversation(messages), messages if len(messages) > 1 else ())
        messages = to_messages(self._read_cell(row, columns.prompt, turn))
        last = None
        if messages and messages[-1]["role"] == "assistant":
            messages, last = messages[:-1], messages[-1]
        if not any(message["role"] == "user" and message["content"].strip() for message in messages):
            raise RowError(f"no user message in {columns.prompt!r}")
        if layout and (layout.system or layout.history or layout.tools):
            messages = layout.add_context(messages, row)
        if columns.has_prefill and last and last["content"]:
            return RowPrompt(encode_conversation((*messages, last)), messages, last["content"])
        return RowPrompt(encode_conversation(messages), messages)

    def read_answers(self, row: Row, turn: int = WHOLE_ROW) -> tuple[str, ...]:
        """Return the accepted answers for the reply at message index `turn`; empty if the row has none.

        With a layout, tool calls become text, options become letters, labels are respelled and reasoning is prepended.
        """
        columns = self.columns
        layout = self.columns.layout
        value = self._read_cell(row, columns.answer, turn) if columns.answer else None
        if columns.conversational and columns.answer == columns.prompt and not is_conversation(value):
            return ()
        if self.multilabel and isinstance(value, list) and not is_conversation(value):
            value = join_labels([label for item in value if (label := to_text(item).strip())])
        if layout is None:
            return self._rename(to_answers(value))
        if layout.tools:
            with suppress(RowError):  # not a call, but a reply in words
                value = format_calls(value) or value
        answers = self._rename(to_answers(value))
        if layout.choices:
            answers = tuple(form for answer in answers for form in layout.choices.convert_answer(answer, row))
        if self._spellings:
            answers = tuple(map(self._respell, answers))
        if layout.reasoning and turn == WHOLE_ROW:
            answers = tuple(add_reasoning(answer, to_text(row.get(layout.reasoning))) for answer in answers)
        return answers

    def _rename(self, answers: tuple[str, ...]) -> tuple[str, ...]:
        if not self._label_map:
            return answers
        rename = self._label_map.rename_several if self.multilabel else self._label_map.rename
        return tuple(map(rename, answers))

    def _respell(self, answer: str) -> str:
        """Return the configured label that differs from the answer only in spelling, or else the answer."""
        return self._spellings.get(answer) or self._spellings.get(fold_label(answer), answer)

    def _read_cell(self, row: Row, name: str, turn: int) -> Any:
        """Return a cell. With a layout, a conversation is cut after message `turn` and its tool calls become text."""
        if self.columns.layout is None:
            return get_cell(row, name)
        value = unpack_conversation(get_cell(row, name))
        return flatten_messages(value if turn == WHOLE_ROW else value[: turn + 1])

    def _read_text(self, row: Row) -> str:
        """Return the prompt column or the filled template, with any options listed. Raises `RowError` if empty."""
        parsed = self.columns.parsed
        name = self.columns.prompt
        layout = self.columns.layout
        if not parsed and isinstance(get_cell(row, name), list | dict):
            raise RowError(f"{name!r} must be text; use `template` to include nested values")
        values = [to_text(get_cell(row, field)) for field in (parsed.fields if parsed else (name,))]
        if not any(map(str.strip, values)):
            raise RowError(f"{name!r} is empty")
        if layout and layout.choices:
            values[-1] = layout.choices.append_options(values[-1], row)
        if parsed and parsed.literals == _ALPACA_LITERALS:
            return "\n\n".join(filter(str.strip, values))
        return parsed.render(values) if parsed else values[0]
