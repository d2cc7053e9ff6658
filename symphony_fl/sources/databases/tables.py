"""The parts of a schema."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Literal

from symphony_fl.learning.executors.sql_functions import Cell
from symphony_fl.sources.databases.names import quote_name

_BLANK_USE = r"\)?\s*[=!<>]+\s*''(?!')"
_UNIX_USE = r"\)?,\s*'unixepoch'|[-+*/]|([<>=!]+|between)\s*(\d{9}|0|unixepoch|(cast\()?strftime\('%s)"

Kind = Literal["key", "number", "year", "date", "flag", "text", "other"]
"""A `flag` holds 0 and 1 for no and yes. Generated queries avoid `other` columns: empty, long, binary or secret."""


@dataclass(frozen=True)
class Column:
    """A column, and its values in the sampled rows. A value that no question can name is an empty text.

    `conversion` is the SQL by which queries read it, if it has blanks for NULLs or holds Unix times.
    `has_numerals` says that its numbers are stored as text, which SQLite would sort as 1, 10, 2.
    `placeholders` are its texts among numbers or dates, such as `TBD`, which SQLite would sort after all of them.
    """

    table: str
    name: str
    kind: Kind = field(compare=False)
    cells: tuple[Cell, ...] = field(compare=False, repr=False)
    conversion: str = field(default="", compare=False, repr=False)
    has_numerals: bool = field(default=False, compare=False, repr=False)
    placeholders: tuple[str, ...] = field(default=(), compare=False, repr=False)

    def is_converted_in(self, sql: str) -> bool:
        """Return whether `conversion` applies to a query: unless that tests for blanks, or computes with Unix times."""
        use = _UNIX_USE if "unixepoch" in self.conversion else _BLANK_USE
        return bool(self.conversion) and not re.search(rf'(?i){re.escape(self.name)}["`\s]*({use})', sql)

    @property
    def has_times(self) -> bool:
        """Whether it holds dates with a time of day."""
        return self.kind == "date" and any(len(str(cell)) > len("2024-01-31") for cell in self.cells)


@dataclass(frozen=True)
class Table:
    """A table or a view. `size` is its number of rows, counted up to one more than `PRACTICE_ROWS`."""

    name: str
    columns: tuple[Column, ...]
    size: int
    primary: tuple[str, ...] = ()
    is_view: bool = False

    def find_column(self, name: str) -> Column | None:
        """Return the column with this name in any letter case."""
        return next((column for column in self.columns if column.name.lower() == name.lower()), None)


@dataclass(frozen=True)
class Link:
    """A foreign key: the `columns` of `child` refer to the `targets` of `parent`."""

    child: str
    columns: tuple[str, ...]
    parent: str
    targets: tuple[str, ...]

    def to_sql(self) -> str:
        """Return the join condition."""
        child = quote_name(self.child)
        parent = quote_name(self.parent)
        pairs = zip(self.columns, self.targets, strict=True)
        return " AND ".join(
            f"{child}.{quote_name(source)} = {parent}.{quote_name(other)}" for source, other in pairs
        )
