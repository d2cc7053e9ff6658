"""The structure of a generated query, from which both its SQL and its question are written."""

from __future__ import annotations

from dataclasses import dataclass

from symphony_fl.learning.executors.sql_functions import Cell
from symphony_fl.sources.databases.names import quote_cell, quote_name
from symphony_fl.sources.databases.tables import Column, Link


@dataclass(frozen=True)
class Filter:
    """A condition. `operator` is a comparison, BETWEEN, IS NULL, IS NOT NULL, or YEAR for the year of a date."""

    column: Column
    operator: str
    values: tuple[Cell, ...] = ()


@dataclass(frozen=True)
class Query:
    """A SELECT.

    Attributes
    ----------
    selected : the plain columns of the result. With `aggregate`, the rows are grouped by them.
    aggregate, argument : a function and its column. COUNT counts rows, or the distinct values of a column.
    order : the column to sort by. Groups are sorted by their aggregate, which is then not part of the result.
    direction : ASC or DESC; empty for no sorting.
    joins : a path of foreign keys from `table`.
    """

    table: str
    selected: tuple[Column, ...] = ()
    filters: tuple[Filter, ...] = ()
    aggregate: str = ""
    argument: Column | None = None
    order: Column | None = None
    direction: str = ""
    limit: int = 0
    joins: tuple[Link, ...] = ()

    @property
    def columns(self) -> list[Column]:
        """The columns that the query names, besides those of its joins."""
        named = (*self.selected, self.argument, self.order, *(one.column for one in self.filters))
        return [column for column in named if column is not None]

    @property
    def values(self) -> list[Cell]:
        """The values of the filters."""
        return [value for condition in self.filters for value in condition.values]

    def to_sql(self, ties: str = "") -> str:
        """Return the query as SQL. `ties`, ASC or DESC, orders rows with the same sort key by their first column."""
        plain = ", ".join(map(self._format_column, self.selected))
        aggregate = self._format_aggregate()
        outputs = [plain] if self.direction else [plain, aggregate]
        clauses = [f"SELECT {', '.join(filter(None, outputs))} FROM {quote_name(self.table)}"]
        last = self.table
        for link in self.joins:
            last = link.parent if link.child == last else link.child
            clauses.append(f"JOIN {quote_name(last)} ON {link.to_sql()}")
        if self.filters:
            clauses.append(f"WHERE {' AND '.join(map(self._format_filter, self.filters))}")
        if aggregate and plain:
            clauses.append(f"GROUP BY {plain}")
        if self.direction:
            key = self._format_column(self.order) if self.order else aggregate
            clauses.append(
                f"ORDER BY {key}{' DESC' if self.direction == 'DESC' else ''}{ties and f', 1 {ties}'}"
            )
        if self.limit:
            clauses.append(f"LIMIT {self.limit}")
        return " ".join(clauses)

    def _format_column(self, column: Column) -> str:
        """Return a column's SQL name, qualified by its table if the query has joins."""
        return (f"{quote_name(column.table)}." if self.joins else "") + quote_name(column.name)

    def _format_aggregate(self) -> str:
        """Return the aggregate as SQL: `COUNT(*)`, `COUNT(DISTINCT x)`, `AVG(x)` and so on; empty if there is none."""
        if self.argument is None:
            return self.aggregate and "COUNT(*)"
        distinct = "DISTINCT " if self.aggregate == "COUNT" else ""
        return f"{self.aggregate}({distinct}{self._format_column(self.argument)})"

    def _format_filter(self, condition: Filter) -> str:
        """Return a condition as SQL. Dates with a time of day are compared by day."""
        name = self._format_column(condition.column)
        literals = " AND ".join(map(quote_cell, condition.values))
        if condition.operator == "YEAR":
            return f"strftime('%Y', {name}) = {literals}"
        if condition.column.has_times and condition.values:  # the values are days
            name = f"date({name})"
        return f"{name} {condition.operator} {literals}".rstrip()


@dataclass(frozen=True)
class ComposedQuery:
    """A query of `grammar/` in its short form, with the columns and the values that it names."""

    table: str
    sql: str
    columns: tuple[Column, ...]
    values: tuple[Cell, ...]

    def to_sql(self) -> str:
        """Return the short form."""
        return self.sql
