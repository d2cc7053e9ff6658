"""The reading of protected rows, in which no row changes how another is read.

The usual reader infers its columns from a sample of the file. Here, each row is its own sample.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from symphony_fl.data.columns import Columns, resolve_choices
from symphony_fl.data.errors import DataError, RowError
from symphony_fl.data.layouts import CHOICE_NAMES, Row
from symphony_fl.data.names import list_names, list_nested_names, normalize_name, select_names
from symphony_fl.data.row_reader import RowReader
from symphony_fl.data.tables import Table

_CACHED_FORMS = 256
_DEFAULT_NOTATIONS = ("a letter", "an index from 0", "an option's text")


@dataclass(frozen=True)
class PublicForm:
    """The facts that protected rows take from public ones.

    Attributes
    ----------
    names : columns that are None in a row that lacks them
    notation : of multiple-choice answers; empty: the first of `_DEFAULT_NOTATIONS` that fits the row
    """

    names: tuple[str, ...] = ()
    notation: str = ""


class IndependentReaders:
    """Chooses the reader of each row from that row and the options alone.

    Parameters
    ----------
    choose : `choose_columns` with the options
    named : the columns that the options name
    build : returns the reader of some columns
    """

    def __init__(
        self,
        choose: Callable[[Sequence[str], Sequence[Row]], Columns],
        named: Sequence[str],
        build: Callable[[Columns], RowReader],
        form: PublicForm,
    ) -> None:
        self.form = form
        self._choose = choose
        self._named = named
        self._build = lru_cache(_CACHED_FORMS)(build)
        self._choose_flat = lru_cache(_CACHED_FORMS)(self._choose_columns)

    def select(self, row: Row) -> RowReader:
        """Return a row's reader. Raises RowError if its columns are missing or ambiguous."""
        cells = tuple((name, _mask_cell(value)) for name, value in row.items())
        is_flat = all(isinstance(value, str) for _, value in cells)
        columns = self._choose_flat(cells) if is_flat else self._choose_columns(cells)
        notations = [self.form.notation] if self.form.notation else _DEFAULT_NOTATIONS
        return self._build(resolve_choices(columns, [row], notations))

    def summarize(self, table: Table) -> tuple[RowReader | None, list[str]]:
        """Return the commonest reader, and warnings for the owner about the rows that have another one.

        Raises DataError if the whole table shows that multiple-choice answers would be misread.
        """
        numbers: dict[Columns, list[int]] = defaultdict(list)
        for number, row in zip(table.numbers, table, strict=True):
            with suppress(RowError):
                numbers[self.select(row).columns].append(number)
        if not numbers:
            return None, []
        usual, *others = sorted(numbers, key=lambda columns: -len(numbers[columns]))
        notes = []
        for columns in others:
            if differing := _collect_used(columns) ^ _collect_used(usual):
                notes.append(
                    f"warning: {len(numbers[columns]):,} of {len(table):,} rows, such as "
                    f"{table.locate(numbers[columns][0])}, differ from the others in their use of "
                    f"{list_names(sorted(differing))}; a private run reads each row on its own"
                )
        likeliest = resolve_choices(usual, table).notation
        if likeliest and (misread := {columns.notation for columns in numbers} - {likeliest, ""}):
            raise DataError(
                f"{table.source}: the answers seem to be {likeliest}, but a private run would read some as "
                f"{min(misread)}; write them as letters, or give --test rows in the same notation"
            )
        return self._build(usual), notes

    def _choose_columns(self, cells: tuple[tuple[str, Any], ...]) -> Columns:
        """Return the columns of a row with these cells. Raises RowError."""
        row = {name: value for name, value in cells if value or normalize_name(name) not in CHOICE_NAMES}
        present = [*row, *list_nested_names([row])]
        absent = [name for name in self._named if not select_names(present, normalize_name(name))]
        try:
            return self._choose([*row, *absent], [row])
        except DataError as error:
            raise RowError(str(error)) from None


def _mask_cell(value: Any) -> Any:
    """Replace a plain value by a placeholder, so that rows of one form share their choice of columns."""
    if value is None:
        return ""
    if isinstance(value, bool):
        return "true"
    if isinstance(value, int | float):
        return "text"
    if not isinstance(value, str) or value.lower() in ("", "true", "false"):
        return value
    return value if value.lstrip().startswith(("[", "{")) else "text"


def _collect_used(columns: Columns) -> set[str]:
    """Return the names of all columns in use."""
    return {name for names in columns.list_used().values() for name in names}
