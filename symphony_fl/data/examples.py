"""Rows of a dataset as prompts with accepted answers."""

from __future__ import annotations

import hashlib
import sys
import unicodedata
from array import array
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, overload

import numpy as np
from numpy.typing import NDArray

from symphony_fl.data.columns import Columns, choose_columns, find_column, list_names
from symphony_fl.data.errors import DataError, RowError
from symphony_fl.data.tables import PROGRESS_ROWS, Progress, Table, read_table
from symphony_fl.data.values import Messages
from symphony_fl.errors import printable

_SAMPLE = 200  # rows that decide whether a column holds messages
_LABELS = 1000  # distinct short answers up to which they are compared as labels
_LISTED = 5  # reasons in a report, and rows per reason


@dataclass(frozen=True)
class Example:
    """One usable row.

    Attributes
    ----------
    number : row number in the file
    prompt : the prompt with the template applied; for a conversation, its only message or else its JSON
    messages : the conversation without the final assistant message; empty for text rows
    answers : accepted answers; may be empty
    columns : all values of the row, with None for those it lacks
    """

    number: int
    prompt: str
    messages: Messages
    answers: tuple[str, ...]
    columns: dict[str, Any]


class Examples(Sequence[Example]):
    """The usable rows of a table, in file order. Each `Example` is built on access.

    Attributes
    ----------
    prompt_column, answer_column, template : the options in effect; empty if there is none
    hashes : first 8 bytes, big-endian, of each prompt's SHA-256
    lengths : characters of each prompt
    skipped : number and reason of each row that was left out
    """

    def __init__(
        self,
        table: Table,
        columns: Columns,
        indices: NDArray[np.int64],
        hashes: NDArray[np.uint64],
        lengths: NDArray[np.int64],
        skipped: list[tuple[int, str]],
        notes: list[str],
    ) -> None:
        self._notes = notes
        self._table, self._columns, self._indices = table, columns, indices
        self.hashes, self.lengths, self.skipped = hashes, lengths, skipped
        self.prompt_column, self.answer_column = columns.prompt, columns.answer
        self.template, self.conversational = columns.template, columns.conversational
        self.column_names = table.column_names
        used = {columns.prompt, columns.answer, *(columns.parsed.fields if columns.parsed else ())}
        self.unused_columns = [name for name in self.column_names if name not in used]

    def __len__(self) -> int:
        return len(self._indices)

    @overload
    def __getitem__(self, index: int) -> Example: ...
    @overload
    def __getitem__(self, index: slice) -> list[Example]: ...
    def __getitem__(self, index: int | slice) -> Example | list[Example]:
        if isinstance(index, slice):
            return [self[position] for position in range(len(self))[index]]
        position = int(self._indices[index])
        row = dict.fromkeys(self.column_names) | self._table[position]
        prompt, messages = self._columns.read_prompt(row)
        return Example(self._table.numbers[position], prompt, messages, self._columns.read_answers(row), row)

    def first_answers(self) -> list[str]:
        """Return each example's first answer, or an empty string where it has none."""
        answers = (self._columns.read_answers(self._table[index]) for index in self._indices)
        return [sys.intern(accepted[0]) if accepted else "" for accepted in answers]

    def column(self, name: str) -> list[Any]:
        """Return each example's value in a column. Raises `DataError` if there is no such column."""
        try:
            name = find_column(self.column_names, name)
        except DataError as error:
            raise DataError(f"{self._table.source}: {error}") from None
        return [self._table[index].get(name) for index in self._indices]

    def report(self) -> list[str]:
        """Describe the reader's guesses, the skipped rows and the unused columns in a few lines."""
        lines = [*self._notes, *_describe_skipped(self._table, self.skipped)]
        if self.unused_columns:
            lines.append(f"Columns not in the prompt or answer: {list_names(self.unused_columns)}")
        return [printable(line) for line in lines]


def load_examples(
    source: Any,
    *,
    split: str = "train",
    config: str = "",
    prompt: str = "",
    answer: str = "",
    template: str = "",
    require_answer: bool = True,
    deduplicate: bool = True,
    compare_labels: bool = True,
    check_answer: Callable[[str], str | None] | None = None,
    progress: Progress | None = None,
) -> Examples:
    """Load prompts and answers, skipping the rows that cannot be used.

    Parameters
    ----------
    source, split, config, progress : see `read_table`; `source` may also be a `Table` that was already read
    prompt, answer : column names; inferred if empty
    template : prompt template with column names in braces
    require_answer : skip rows without an answer
    deduplicate : keep only the first row with each prompt
    compare_labels : report answers that differ only in spelling
    check_answer : returns an answer's problem, or None; a row is skipped if none of its answers passes

    Raises
    ------
    DataError
        The source is unreadable, the columns are missing or ambiguous, or no row is usable.
    """
    table = (
        source
        if isinstance(source, Table)
        else read_table(source, split=split, config=config, progress=progress)
    )
    skipped = list(table.skipped)
    if not len(table):
        raise _no_rows(table, skipped)
    sample = [table[index] for index in range(0, len(table), max(1, len(table) // _SAMPLE))]
    try:
        columns = choose_columns(
            table.column_names,
            sample,
            prompt=prompt,
            answer=answer,
            template=template,
            require_answer=require_answer,
        )
    except DataError as error:
        raise DataError(f"{table.source}: {error}") from None

    usable, lengths, digests = array("q"), array("q"), bytearray()
    labels: dict[str, int] = {}
    for index, row in enumerate(table):
        try:
            text, _ = columns.read_prompt(row)
            answers = columns.read_answers(row)
            if require_answer and not answers:
                raise RowError(f"no answer in {columns.answer!r}")
            if check_answer and answers and all(map(check_answer, answers)):
                raise RowError(check_answer(answers[0]))
        except RowError as error:
            skipped.append((table.numbers[index], sys.intern(str(error))))
        else:
            if len(labels) <= _LABELS and len(answers) == 1 and len(answers[0]) <= 100:
                labels.setdefault(answers[0], table.numbers[index])
            usable.append(index)
            lengths.append(len(text))
            digests += hashlib.sha256(text.encode()).digest()[:8]
        if progress and (index + 1) % PROGRESS_ROWS == 0:
            progress(f"Checking {Path(table.source).name}: {index + 1:,} of {len(table):,} rows")
    if not usable:
        raise _no_rows(table, sorted(skipped))

    indices, hashes = np.asarray(usable), np.frombuffer(digests, ">u8").astype(np.uint64)
    keep = np.ones(len(indices), dtype=bool)
    if deduplicate:
        _, first, inverse = np.unique(hashes, return_index=True, return_inverse=True)
        originals = indices[first][inverse]
        keep = originals == indices
        for index, original in zip(indices[~keep], originals[~keep], strict=True):
            same = columns.read_answers(table[index]) == columns.read_answers(table[original])
            reason = "duplicate prompt" if same else "duplicate prompt with a different answer"
            skipped.append((table.numbers[index], reason))
    are_labels = compare_labels and len(labels) <= _LABELS
    notes = table.notes + (_describe_spellings(table, labels) if are_labels else [])
    return Examples(
        table, columns, indices[keep], hashes[keep], np.asarray(lengths)[keep], sorted(skipped), notes
    )


def _describe_spellings(table: Table, labels: dict[str, int]) -> list[str]:
    """Point out labels that are probably one class. Merging them would corrupt case-sensitive answers."""
    first: dict[str, str] = {}
    lines = []
    for label, number in labels.items():
        other = first.setdefault(unicodedata.normalize("NFKC", label).casefold().rstrip("."), label)
        if other != label:
            lines.append(
                f"Answers {other!r} ({table.locate(labels[other])}) and {label!r} ({table.locate(number)}) "
                "are kept as written; use one spelling if they mean the same"
            )
    return lines[:_LISTED]


def _no_rows(table: Table, skipped: list[tuple[int, str]]) -> DataError:
    if not skipped:
        return DataError(f"{table.source}: no usable rows; it is empty or has only a header")
    return DataError(". ".join([f"{table.source}: no usable rows", *_describe_skipped(table, skipped)]))


def _describe_skipped(table: Table, skipped: list[tuple[int, str]]) -> list[str]:
    by_reason: dict[str, list[int]] = {}
    for number, reason in skipped:
        by_reason.setdefault(reason, []).append(number)
    groups = sorted(by_reason.items(), key=lambda item: -len(item[1]))
    if len(groups) > _LISTED:
        groups[_LISTED:] = [("other reasons", sorted(n for _, numbers in groups[_LISTED:] for n in numbers))]
    lines = []
    for reason, numbers in groups:
        more = f" and {len(numbers) - _LISTED:,} more" if len(numbers) > _LISTED else ""
        separator = "; " if table.files else ", "
        lines.append(f"Skipped {separator.join(map(table.locate, numbers[:_LISTED]))}{more}: {reason}")
    return lines
