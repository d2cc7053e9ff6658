"""Multiple-choice rows: the options are listed under letters, and the answer becomes a letter."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from string import ascii_uppercase
from typing import Any

from symphony_fl.data.errors import RowError
from symphony_fl.data.values import get_cell, parse_nested, to_text

NOTATIONS = ("a letter", "an option's text", "an index from 0", "an index from 1")
"""Ways to name the right option. Among those that fit the rows equally well, the first is used."""


@dataclass(frozen=True)
class Choices:
    """The options of a row, in one column or one column each. Without a `notation`, answers stay as written."""

    columns: tuple[str, ...]
    notation: str = ""

    def read_options(self, row: Mapping[str, Any]) -> dict[str, str]:
        """Return a row's option texts by upper-case key, by default A, B, ... Raises `RowError` unless 2 to 26."""
        value: Any = [row.get(name) for name in self.columns]
        if len(value) == 1:
            value = parse_nested(value[0]) if isinstance(value[0], str) else value[0]
        if isinstance(value, dict) and isinstance(value.get("text"), list):  # ARC and CommonsenseQA
            value = dict(zip(value.get("label") or ascii_uppercase, value["text"], strict=False))
        if isinstance(value, list) and len(value) <= len(ascii_uppercase):
            value = dict(zip(ascii_uppercase, value, strict=False))
        if isinstance(value, dict) and not any(isinstance(item, list | dict) for item in value.values()):
            options = {to_text(key).upper(): to_text(item).strip() for key, item in value.items()}
            while options and not options[next(reversed(options))]:  # fewer options than other rows
                options.popitem()
            if 2 <= len(options) <= len(ascii_uppercase):
                return options
        raise RowError(f"{self.columns[0]!r} must hold 2 to {len(ascii_uppercase)} options")

    def append_options(self, question: str, row: Mapping[str, Any]) -> str:
        """Return the question with its options, unless it lists them already."""
        lines = self._format_options(row)
        if all(line in question or line.replace(".", ")", 1) in question for line in lines):
            return question
        return "\n".join([question.rstrip(), *lines])

    def convert_answer(self, answer: str, row: Mapping[str, Any]) -> tuple[str, ...]:
        """Return the accepted forms of an answer: the letter, and the letter with its option. Raises `RowError`."""
        if not self.notation:
            return (answer,)
        index = _find_option(answer, self.read_options(row), self.notation)
        if index is None:
            raise RowError(f"the answer names no option; it must be {self.notation}, as in the other rows")
        return ascii_uppercase[index], self._format_options(row)[index]

    def infer_notation(
        self, rows: Iterable[Mapping[str, Any]], answer_column: str, notations: Sequence[str] = NOTATIONS
    ) -> Choices:
        """Return these choices with the notation that fits the most rows, if it fits more than half."""
        fits = Counter(dict.fromkeys(notations, 0))
        count = 0
        for row in rows:
            try:
                answer = to_text(get_cell(row, answer_column)).strip()
                options = self.read_options(row)
            except RowError:
                continue
            count += bool(answer)
            fits.update(name for name in notations if _find_option(answer, options, name) is not None)
        notation, best = fits.most_common(1)[0]
        return replace(self, notation=notation) if best > count / 2 else self

    def _format_options(self, row: Mapping[str, Any]) -> list[str]:
        """Return one line per option, such as `A. text`, lettered in order whatever the row's own keys."""
        texts = self.read_options(row).values()
        return [f"{letter}. {text}" for letter, text in zip(ascii_uppercase, texts, strict=False)]


def _find_option(answer: str, options: dict[str, str], notation: str) -> int | None:
    """Return the zero-based index of the option that `answer` names in `notation`, one of `NOTATIONS`, or None."""
    if notation == "a letter":
        names = list(options)
        answer = answer.strip("(). ").upper()
    elif notation == "an option's text":
        names = list(options.values())
    else:
        first = 0 if notation == "an index from 0" else 1
        names = [str(first + index) for index in range(len(options))]
        answer = answer.removesuffix(".0")  # pandas writes a column with gaps as floats
    return names.index(answer) if answer and answer in names else None
