"""Rows of GSM8K, HotpotQA and Natural Questions, in their published formats, from a folder or the Hugging Face hub.

    format     hub name                              row
    gsm8k      openai/gsm8k (main)                   question, answer: text that ends with "#### n"
    hotpotqa   hotpotqa/hotpot_qa (distractor)       id, question, answer, type, level,
                                                     supporting_facts {title, sent_id}, context {title, sentences}
    nq_open    google-research-datasets/nq_open      question, answer: list of accepted answers

Files and folders are read by `symphony_fl.data.tables`.
The adjacent ``data/`` holds some dozens of model-written rows in each format: they make every skill
work offline, through the same reading code, and are far too few to compare with published results.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from symphony_fl.data.tables import HUB_NAME, DataError, Table, read_table
from symphony_fl.learning.skills.base import SkillError
from symphony_fl.learning.skills.metrics import gsm8k_answer
from symphony_fl.learning.skills.numbers import read_number

_LOG = logging.getLogger(__name__)

Row = dict[str, Any]
Check = Callable[[Any], bool]

SHIPPED = Path(__file__).parent / "data"
SHIPPED_SPLIT = "train"
_MAX_BAD_SHARE = 0.01  # share of a file's rows that may be left out
ENDINGS = frozenset({".jsonl", ".json", ".parquet"})


@dataclass(frozen=True)
class Format:
    """A dataset's rows: each field's check, and its requirement. ``config`` is the hub's configuration."""

    config: str | None
    fields: dict[str, tuple[Check, str]]

    def check(self, row: Any, where: str) -> None:
        """Raise SkillError, naming row and field, if a field is missing or invalid. Extra fields are ignored."""
        if not isinstance(row, dict):
            raise SkillError(f"{where}: must be an object of fields, is {str(row)[:40]!r}")
        for field, (is_right, wanted) in self.fields.items():
            if field not in row:
                raise SkillError(f"{where}: no field {field!r} (there are: {', '.join(row)})")
            if not is_right(row[field]):
                raise SkillError(f"{where}: field {field!r} = {str(row[field])[:80]!r} must be {wanted}")


def load_rows(format: str, source: str, split: str) -> list[Row]:
    """Load one split of a published dataset, and return its valid rows. A few invalid ones are logged and dropped.

    ``source`` is a folder or file if there is one of that path, else a hub name ``owner/name``.

    Raises
    ------
    SkillError
        Unknown format, no such source or split, or more than `_MAX_BAD_SHARE` of the rows are not of the format; the
        message names folder, file, row (counted from 1) and field.
    """
    if format not in FORMATS:
        raise SkillError(f"unknown dataset format {format!r} (known: {', '.join(FORMATS)})")
    local = Path(source).expanduser().exists()
    if not local and not HUB_NAME.fullmatch(source):
        raise SkillError(f"rows of {format}: source {source!r} is neither a folder nor a hub name owner/name")
    table = read_intact(source, split, "" if local else FORMATS[format].config or "")
    locations = (table.locate(row_number) for row_number in table.numbers)
    if not len(table):
        raise SkillError(f"{source}: no rows in {', '.join(table.files) or split}")
    valid, errors = right_rows(list(table), source, FORMATS[format], locations)
    if errors:
        _LOG.warning("%s: %d of %d rows left out, such as: %s", source, len(errors), len(table), errors[0])
    return valid


def read_intact(source: str | Path, split: str = "train", config: str = "") -> Table:
    """Read a published dataset. Raises `SkillError` if more than `_MAX_BAD_SHARE` of its rows are unreadable."""
    try:
        table = read_table(source, split=split, config=config)
    except DataError as error:
        raise SkillError(str(error)) from None
    for note in table.notes:
        _LOG.warning("%s", note)
    if table.skipped:
        row_number, reason = table.skipped[0]
        problem = f"{source}, {table.locate(row_number)}: {reason}"
        if len(table.skipped) > _MAX_BAD_SHARE * (len(table) + len(table.skipped)):
            raise SkillError(problem)
        _LOG.warning("%d unreadable rows left out, such as: %s", len(table.skipped), problem)
    return table


def read_file(file: Path) -> list[Any]:
    """Return a file's rows without checking their fields. Raises `SkillError` as `read_intact` does."""
    file.stat()  # a missing file is a FileNotFoundError
    return list(read_intact(file))


def right_rows(
    rows: list[Any], where: str, format: Format, places: Iterable[str] | None = None
) -> tuple[list[Row], list[SkillError]]:
    """Return the valid rows and the errors of the others; large published datasets have a few.

    `places` names each row in messages; by default rows are counted from 1.

    Raises
    ------
    SkillError
        There are no rows, or more than `_MAX_BAD_SHARE` of them are wrong.
    """
    if not rows:
        raise SkillError(f"{where}: no rows")
    valid = []
    errors = []
    places = places or (f"row {row_number}" for row_number in range(1, len(rows) + 1))
    for location, row in zip(places, rows, strict=True):
        try:
            format.check(row, f"{where}, {location}")
        except SkillError as error:
            errors.append(error)
        else:
            valid.append(row)
    if len(errors) > _MAX_BAD_SHARE * len(rows):
        raise errors[0]
    return valid, errors


def _is_text(value: Any) -> bool:
    """Return whether a value is a string that is not blank."""
    return isinstance(value, str) and bool(value.strip())


def _is_solution(value: Any) -> bool:
    """Return whether a value is text with a GSM8K final answer: `####` and a number."""
    answer = gsm8k_answer(value) if isinstance(value, str) else None
    return answer is not None and read_number(answer) is not None


def _is_list_of(is_right: Check) -> Check:
    """Build a check for a non-empty list whose items all pass `is_right`."""
    return lambda value: isinstance(value, list) and bool(value) and all(map(is_right, value))


def _is_pair(first: str, of_first: Check, second: str, of_second: Check) -> Check:
    """Build a check for two equally long lists under these keys, the hub's layout for a list of pairs."""

    def is_right(value: Any) -> bool:
        if not (isinstance(value, dict) and {first, second} <= value.keys()):
            return False
        left = value[first]
        right = value[second]
        return _is_list_of(of_first)(left) and _is_list_of(of_second)(right) and len(left) == len(right)

    return is_right


_TEXT: tuple[Check, str] = (_is_text, "text that is not empty")
_is_number: Check = lambda value: isinstance(value, int) and value >= 0  # noqa: E731
_is_paragraph: Check = lambda value: isinstance(value, list) and all(isinstance(one, str) for one in value)  # noqa: E731

FORMATS: dict[str, Format] = {
    "gsm8k": Format(
        config="main",
        fields={"question": _TEXT, "answer": (_is_solution, 'text that ends with "#### " and a number')},
    ),
    "hotpotqa": Format(
        config="distractor",
        fields={
            "id": _TEXT,
            "question": _TEXT,
            "answer": _TEXT,
            "type": (lambda value: value in ("bridge", "comparison"), "bridge or comparison"),
            "level": (lambda value: value in ("easy", "medium", "hard"), "easy, medium or hard"),
            "supporting_facts": (
                _is_pair("title", _is_text, "sent_id", _is_number),
                "{title: [text], sent_id: [number]} of one length",
            ),
            "context": (
                _is_pair("title", _is_text, "sentences", _is_paragraph),
                "{title: [text], sentences: [[text]]} of one length",
            ),
        },
    ),
    "nq_open": Format(
        config=None,
        fields={
            "question": _TEXT,
            "answer": (_is_list_of(_is_text), "a list of accepted answers, not empty"),
        },
    ),
}
