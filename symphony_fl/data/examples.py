"""Rows of a dataset as prompts with accepted answers."""

from __future__ import annotations

import hashlib
import sys
from array import array
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import lru_cache, partial
from pathlib import Path
from typing import Any, overload

import numpy as np
from numpy.typing import NDArray

from symphony_fl.data.columns import Columns, choose_columns, resolve_choices
from symphony_fl.data.errors import DataError, RowError
from symphony_fl.data.independent_rows import IndependentReaders, PublicForm
from symphony_fl.data.labels import LabelMap, find_intended_label
from symphony_fl.data.names import find_column, list_nested_names
from symphony_fl.data.notes import (
    describe_skipped,
    describe_spellings,
    describe_unused,
    find_deciding_columns,
    find_revealing_columns,
)
from symphony_fl.data.row_reader import WHOLE_ROW, RowReader
from symphony_fl.data.tables import PROGRESS_ROWS, Progress, Table, read_table
from symphony_fl.data.templates import parse_template
from symphony_fl.data.values import Messages, get_cell
from symphony_fl.errors import printable

RoleCheck = Callable[[tuple[str, ...]], str | None]
"""Returns the problem with a conversation of these roles, or None."""

NO_ANSWER = "no answer in"  # the start of the reason for skipping such a row
_SAMPLE = 200  # rows that decide whether a column holds messages
_LABELS = 1000  # distinct short answers up to which they are compared as labels


@dataclass(frozen=True)
class Example:
    """One usable row, or one reply of a conversation.

    Attributes
    ----------
    number : row number in the file
    prompt : the prompt with the template applied; for a conversation, its only message or else its JSON
    messages : the conversation before the reply; empty for text rows without a system message, history or tools
    answers : accepted answers; may be empty
    columns : all values of the row, with None for those it lacks
    prefill : the start of the reply, which the model continues
    """

    number: int
    prompt: str
    messages: Messages
    answers: tuple[str, ...]
    columns: dict[str, Any]
    prefill: str = ""


class Examples(Sequence[Example]):
    """The usable rows of a table, in file order. Each `Example` is built on access.

    Attributes
    ----------
    prompt_column, answer_column, template : the options in effect; empty if there is none
    columns : the columns in use; for protected rows, those of most rows
    multilabel : whether each answer is a set of labels
    hashes : first 8 bytes, big-endian, of each prompt's SHA-256
    lengths : characters of each prompt
    skipped : number and reason of each row that was left out
    """

    def __init__(
        self,
        table: Table,
        reader: RowReader,
        indices: NDArray[np.int64],
        turns: NDArray[np.int32],
        hashes: NDArray[np.uint64],
        lengths: NDArray[np.int64],
        skipped: list[tuple[int, str]],
        notes: list[str],
        independent: IndependentReaders | None = None,
    ) -> None:
        self._independent = independent
        self._notes = notes
        self._table = table
        self._reader = reader
        self._indices = indices
        self._turns = turns
        self._conflicts: list[tuple[int, int]] = []  # rows with one prompt and different answers
        self.hashes = hashes
        self.lengths = lengths
        self.skipped = skipped
        self.columns = reader.columns
        self.multilabel = reader.multilabel
        self.prompt_column = self.columns.prompt
        self.answer_column = self.columns.answer
        self.template = self.columns.template
        self.conversational = self.columns.conversational
        self.column_names = table.column_names
        used = [f"{name}." for names in self.columns.list_used().values() for name in names]
        self.unused_columns = [
            name for name in self.column_names if not any(path.startswith(f"{name}.") for path in used)
        ]

    def __len__(self) -> int:
        return len(self._indices)

    @overload
    def __getitem__(self, index: int) -> Example: ...
    @overload
    def __getitem__(self, index: slice) -> list[Example]: ...
    def __getitem__(self, index: int | slice) -> Example | list[Example]:
        if isinstance(index, slice):
            return [self[position] for position in range(len(self))[index]]
        turn = int(self._turns[index])
        reader = self.select_reader(index)
        names = self._independent.form.names if self._independent else self.column_names
        row = dict.fromkeys(names) | self.get_row(index)
        prompt = reader.read_prompt(row, turn)
        answers = reader.read_answers(row, turn)
        number = self._table.numbers[self._indices[index]]
        return Example(number, prompt.text, prompt.messages, answers, row, prompt.prefill)

    def get_row(self, index: int) -> dict[str, Any]:
        """Return the row of the example at `index`, as it stands in the file."""
        return self._table[self._indices[index]]

    def select_reader(self, index: int) -> RowReader:
        """Return the reader of the example at `index`."""
        return self._independent.select(self.get_row(index)) if self._independent else self._reader

    def first_answers(self) -> list[str]:
        """Return each example's first answer, or an empty string where it has none."""
        answers = map(self._read_answers, range(len(self)))
        return [sys.intern(accepted[0]) if accepted else "" for accepted in answers]

    def column(self, name: str) -> list[Any]:
        """Return each example's value in a column. Raises `DataError` if there is no such column."""
        try:
            name = find_column([*self.column_names, *list_nested_names(_sample_rows(self._table))], name)
        except DataError as error:
            raise DataError(f"{self._table.source}: {error}") from None
        return [get_cell(self._table[index], name) for index in self._indices]

    def list_numbers(self) -> list[int]:
        """Return each example's row number. The replies of a conversation share one."""
        return [self._table.numbers[index] for index in self._indices]

    def locate(self, index: int) -> str:
        """Return the location of the example at `index` for an error message, such as "row 12"."""
        return self.locate_row(self._table.numbers[self._indices[index]])

    def locate_row(self, number: int) -> str:
        """Return the location of the row with this `Example.number`, such as "row 12" or "a.csv, row 3"."""
        return self._table.locate(number)

    def report(self, *, uses_unanswered: bool = False) -> list[str]:
        """Describe the reader's guesses, the skipped rows and the unused columns in a few lines.

        With `uses_unanswered`, rows that only lack an answer are not listed as skipped.
        """
        skipped = [pair for pair in self.skipped if not (uses_unanswered and pair[1].startswith(NO_ANSWER))]
        lines = [*self._notes, *describe_skipped(self._table, skipped)]
        if earlier := int((self._turns != WHOLE_ROW).sum()):
            lines.append(f"Every reply is an example, including {earlier:,} before the end of a conversation")
        deciding = find_deciding_columns(self._table, self.unused_columns, self._conflicts)
        is_plain = self.columns.layout is None
        revealing = self.find_revealing_columns()
        lines += describe_unused(
            self.unused_columns, deciding, is_plain=is_plain, is_chat=self.conversational, revealing=revealing
        )
        for name in self.columns.list_used()["prompt"]:
            if name in revealing:
                lines.append(
                    f"warning: the column {name!r} ends with the answer, so the model would learn to copy it; "
                    "remove it from the prompt"
                )
        return [printable(line) for line in lines]

    def find_revealing_columns(self) -> list[str]:
        """Return the columns that end with the answer, judging by evenly spaced rows."""
        indices = range(0, len(self), max(1, len(self) // _SAMPLE))
        rows = [(self.get_row(index), "".join(self._read_answers(index)[:1])) for index in indices]
        return find_revealing_columns(self.column_names, rows)

    def drop_duplicates(self, keys: Sequence[str] | None = None) -> None:
        """Remove all but the first example with each prompt or key, in place, and record the others in `skipped`."""
        compared = self.hashes if keys is None else np.array(keys)
        _, first, inverse = np.unique(compared, return_index=True, return_inverse=True)
        originals = first[inverse]
        keep = originals == np.arange(len(self))
        for index in map(int, np.flatnonzero(~keep)):
            reason = "duplicate prompt"
            if self._read_answers(index) != self._read_answers(originals[index]):
                reason = "duplicate prompt with a different answer"
                self._conflicts.append((int(self._indices[originals[index]]), int(self._indices[index])))
            self.skipped.append(_name_skip(self._table, self._indices[index], self._turns[index], reason))
        self.skipped.sort()
        self._indices = self._indices[keep]
        self._turns = self._turns[keep]
        self.hashes = self.hashes[keep]
        self.lengths = self.lengths[keep]

    def _read_answers(self, index: int) -> tuple[str, ...]:
        """Return the accepted answers of the example at `index`, without building its prompt."""
        return self.select_reader(index).read_answers(self.get_row(index), int(self._turns[index]))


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
    use_layout: bool = True,
    every_reply: bool = True,
    multilabel: bool = False,
    labels: Sequence[str] = (),
    label_map: Sequence[str] = (),
    check_answer: Callable[[str], str | None] | None = None,
    check_roles: RoleCheck | None = None,
    progress: Progress | None = None,
    protected: PublicForm | None = None,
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
    use_layout : also read system messages, history, tools, options, reasoning, flags and prefills; see `Layout`
    every_reply : with `use_layout`, make an example of every reply in a conversation
    multilabel : read a list of answers as labels that apply together, whatever the name of its column
    labels : with `use_layout`, the spellings that answers take; with `deduplicate`, rows with a typo are skipped
    label_map : answers that are read as others, as FROM=TO
    check_answer : returns an answer's problem, or None; a row is skipped if none of its answers passes
    check_roles : the same for the roles of a conversation
    protected : read each row independently of the others, with these public facts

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
    choose = partial(
        choose_columns,
        prompt=prompt,
        answer=answer,
        template=template,
        require_answer=require_answer,
        use_layout=use_layout,
    )
    renaming = LabelMap(label_map)

    def build_reader(columns: Columns) -> RowReader:
        return RowReader(
            columns, labels, multilabel=multilabel or columns.has_label_lists, label_map=renaming
        )

    independent = None
    usual = None
    notes = list(table.notes)
    if protected is not None:
        named = [prompt, answer, *(parse_template(template).fields if template else ())]
        named = list(dict.fromkeys(filter(None, named)))
        _require_columns(table, named)
        independent = IndependentReaders(choose, named, build_reader, protected)
        usual, warnings = independent.summarize(table)
        notes += warnings
    if usual is None:
        try:
            columns = choose(table.column_names, _sample_rows(table))
        except DataError as error:
            raise DataError(f"{table.source}: {error}") from None
        usual = build_reader(resolve_choices(columns, table))
    intended = lru_cache(_LABELS)(partial(find_intended_label, labels=labels))
    known_labels = set(labels) if use_layout and deduplicate else set()

    def read(reader: RowReader, row: dict[str, Any], turn: int) -> tuple[str, tuple[str, ...]]:
        """Return the prompt text and accepted answers of a row's turn. Raises RowError if they are unusable."""
        text, messages, _ = reader.read_prompt(row, turn)
        answers = reader.read_answers(row, turn)
        if require_answer and not answers:
            raise RowError(f"{NO_ANSWER} {reader.columns.answer!r}")
        if check_answer and answers and all(map(check_answer, answers)):
            raise RowError(check_answer(answers[0]))
        if known_labels and answers and answers[0] not in known_labels and (label := intended(answers[0])):
            raise RowError(
                f"{answers[0][:60]!r} is probably a typo of {label!r}; correct it or add it to `labels`"
            )
        if check_roles and messages and (problem := check_roles(tuple(one["role"] for one in messages))):
            raise RowError(problem)
        return text, answers

    usable = array("q")
    turns = array("i")
    lengths = array("q")
    digests = bytearray()
    first_rows: dict[str, int] = {}
    for index, row in enumerate(table):
        try:
            reader = independent.select(row) if independent else usual
            row_turns = reader.list_turns(row, every_reply=every_reply)
        except RowError as error:
            row_turns = []
            skipped.append(_name_skip(table, index, WHOLE_ROW, str(error)))
        for turn in row_turns:
            try:
                text, answers = read(reader, row, turn)
            except RowError as error:
                skipped.append(_name_skip(table, index, turn, str(error)))
                continue
            if len(first_rows) <= _LABELS and len(answers) == 1 and len(answers[0]) <= 100:
                first_rows.setdefault(answers[0], table.numbers[index])
            usable.append(index)
            turns.append(turn)
            lengths.append(len(text))
            digests += hashlib.sha256(text.encode()).digest()[:8]
        if progress and (index + 1) % PROGRESS_ROWS == 0:
            progress(f"Checking {Path(table.source).name}: {index + 1:,} of {len(table):,} rows")
    if not usable:
        raise _no_rows(table, sorted(skipped))

    notes += [f"warning: the label mapping {pair!r} matches no row" for pair in renaming.unused.values()]
    if compare_labels and len(first_rows) <= _LABELS:
        notes += describe_spellings(table, first_rows)
    hashes = np.frombuffer(digests, ">u8").astype(np.uint64)
    examples = Examples(
        table,
        usual,
        np.asarray(usable),
        np.asarray(turns),
        hashes,
        np.asarray(lengths),
        sorted(skipped),
        notes,
        independent,
    )
    if deduplicate:
        examples.drop_duplicates()
    return examples


def _require_columns(table: Table, wanted: Sequence[str]) -> None:
    """Raise DataError for a column that no row has."""
    names = [*table.column_names, *list_nested_names(_sample_rows(table))]
    try:
        for name in wanted:
            find_column(names, name)
    except DataError as error:
        raise DataError(f"{table.source}: {error}") from None


def _sample_rows(table: Table) -> list[dict[str, Any]]:
    """Return evenly spaced rows: at least `_SAMPLE` and fewer than twice as many, or all of a small table."""
    return [table[index] for index in range(0, len(table), max(1, len(table) // _SAMPLE))]


def _name_skip(table: Table, index: int, turn: int, reason: str) -> tuple[int, str]:
    """Return the row number and reason for `Examples.skipped`, noting if only an earlier reply is left out."""
    return table.numbers[index], sys.intern(
        reason if turn == WHOLE_ROW else f"an earlier reply only: {reason}"
    )


def _no_rows(table: Table, skipped: list[tuple[int, str]]) -> DataError:
    """Build the error for a table without usable rows, with the reasons for the skipped ones."""
    if not skipped:
        return DataError(f"{table.source}: no usable rows; it is empty or has only a header")
    return DataError(". ".join([f"{table.source}: no usable rows", *describe_skipped(table, skipped)]))
