"""Random queries of each shape, with values from the sampled rows of a table. No model takes part."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from itertools import pairwise

import numpy as np

from symphony_fl.learning.executors.sql_functions import Cell
from symphony_fl.sources.databases.names import spell_cell
from symphony_fl.sources.databases.queries import Filter, Query
from symphony_fl.sources.databases.schema import Schema, is_nameable
from symphony_fl.sources.databases.tables import Column, Link, Table

_ORDERED = ("number", "year", "date")
_AGGREGATES = {"number": ("MIN", "MAX", "AVG", "SUM"), "year": ("MIN", "MAX", "AVG"), "date": ("MIN", "MAX")}
_MAX_DISTINCT_SHARE = 0.8  # of the cells of a column that groups

# Probabilities
_P_KEY_AS_OUTPUT = 0.2
_P_YEAR_OF_DATE = 0.4
_P_COMPARISON = 0.3  # rather than an equality
_P_SECOND_JOIN = 0.25
_P_ROUND_BOUND = 0.5
_P_SECOND_OUTPUT = 0.05
_P_COUNT_DISTINCT = 0.15
_P_GROUP_AGGREGATE = 0.5  # rather than a count
_P_ALL_GROUPS = 0.6  # rather than the top one
_P_JOINED_GROUP_COUNT = 0.5


class NoQuery(Exception):
    """The drawn table or row has no query of the shape."""


def choose[T](rng: np.random.Generator, options: Sequence[T]) -> T:
    """Return a random option. Raises NoQuery if there is none."""
    if not options:
        raise NoQuery
    return options[int(rng.integers(len(options)))]


class QueryBuilder:
    """Draws the parts of one query. Its filters all hold for one random row, and no column is used twice."""

    def __init__(self, schema: Schema, table: Table, rng: np.random.Generator) -> None:
        self.schema = schema
        self.table = table
        self.rng = rng
        self.row = choose(rng, range(len(table.columns[0].cells)))
        keys = {name for link in schema.links if link.child == table.name for name in link.columns}
        self.free = [column for column in table.columns if not (column.name in keys and column.kind == "key")]

    def take(self, accepts: Callable[[Column], bool]) -> Column:
        """Return a random unused column for which `accepts` holds, and mark it used. Raises NoQuery if none is left."""
        column = choose(self.rng, list(filter(accepts, self.free)))
        self.free.remove(column)
        return column

    def take_output(self) -> Column:
        """Take an unused column to select: one with a short value in the drawn row, and only rarely a key."""
        takes_key = self.rng.random() < _P_KEY_AS_OUTPUT
        return self.take(
            lambda column: is_nameable(column.cells[self.row]) and (takes_key or column.kind != "key")
        )

    def draw_equality(self) -> Filter:
        """Take an unused column, and return a filter that equates it with its value in the drawn row."""
        column = self.take(lambda column: is_nameable(column.cells[self.row]))
        return Filter(column, "=", (self._get_value(column),))

    def draw_comparison(self) -> Filter:
        """Take an unused column, and return a range, year or NULL filter that the drawn row satisfies."""
        column = self.take(
            lambda column: column.kind in _ORDERED or (None in column.cells and column.kind != "other")
        )
        cell = self._get_value(column)
        if cell is None or column.kind not in _ORDERED:
            return Filter(column, "IS NULL" if cell is None else "IS NOT NULL")
        if column.kind == "date" and self.rng.random() < _P_YEAR_OF_DATE:
            return Filter(column, "YEAR", (str(cell)[:4],))
        bounds = sorted({self._draw_bound(column, other) for other in column.cells if other is not None})
        low = [bound for bound in bounds if bound < cell]  # type: ignore[operator]
        high = [bound for bound in bounds if bound > cell]  # type: ignore[operator]
        operator = choose(self.rng, ["<", ">"] * 5 + ["<=", ">=", "BETWEEN"])
        sides = {"<": [high], "<=": [high], ">": [low], ">=": [low], "BETWEEN": [low, high]}[operator]
        return Filter(column, operator, tuple(choose(self.rng, side) for side in sides))

    def draw_filters(self, counts: Sequence[int]) -> tuple[Filter, ...]:
        """Return filters on unused columns, mostly equalities. Their number is drawn uniformly from `counts`."""
        filters = []
        for _ in range(choose(self.rng, counts)):
            compares = self.rng.random() < _P_COMPARISON and any(
                column.kind in _ORDERED for column in self.free
            )
            filters.append(self.draw_comparison() if compares else self.draw_equality())
        return tuple(filters)

    def draw_aggregate(self) -> Query:
        """Return MIN, MAX, SUM or AVG of a column, without filters."""
        column = self.take(lambda column: column.kind in _ORDERED)
        functions = _AGGREGATES[column.kind]
        return Query(self.table.name, aggregate=choose(self.rng, functions), argument=column)

    def draw_path(self) -> tuple[tuple[Link, ...], QueryBuilder]:
        """Return a random path of one or two foreign keys to another table, and a builder for that table.

        Raises NoQuery if the walk ends early, or if a question could not identify its keys.
        """
        graph = self.schema.graph
        names = [self.table.name]
        length = 2 if self.rng.random() < _P_SECOND_JOIN else 1
        for _ in range(length):
            names.append(choose(self.rng, [name for name in graph[names[-1]] if name not in names]))
        links: tuple[Link, ...] = ()
        for pair in pairwise(names):
            options = [link for link in self.schema.links if {link.child, link.parent} == set(pair)]
            links += (choose(self.rng, options),)
            if (
                len(options) > 1 and links[-1].parent != names[-1]
            ):  # a question can name only the last key's role
                raise NoQuery
        other = QueryBuilder(self.schema, self.schema.tables[names[-1]], self.rng)
        joined = links[-1].targets if links[-1].parent == names[-1] else links[-1].columns
        other.free = [column for column in other.free if column.name not in joined]  # it would need no join
        return links, other

    def _get_value(self, column: Column) -> Cell:
        """Return the row's cell, without the time of a date."""
        cell = column.cells[self.row]
        return cell[:10] if column.kind == "date" and isinstance(cell, str) else cell

    def _draw_bound(self, column: Column, cell: object) -> str | float:
        """Return a cell or a round number near it, since the bound of a question need not be in the table."""
        if column.kind == "date":
            return str(cell)[:10]
        assert isinstance(cell, int | float)
        is_rounded = column.kind == "number" and self.rng.random() < _P_ROUND_BOUND
        return float(f"{cell:.2g}") if is_rounded or len(spell_cell(cell)) > 10 else cell


def _draw_lookup(builder: QueryBuilder) -> Query:
    """Draw a SELECT of one column, rarely two, with one equality filter."""
    count = 2 if builder.rng.random() < _P_SECOND_OUTPUT else 1
    selected = [builder.take_output() for _ in range(count)]
    return Query(builder.table.name, tuple(selected), (builder.draw_equality(),))


def _draw_filters(builder: QueryBuilder) -> Query:
    """Draw a SELECT of one column with two or three filters."""
    return Query(builder.table.name, (builder.take_output(),), builder.draw_filters([2, 2, 2, 3]))


def _draw_comparison(builder: QueryBuilder) -> Query:
    """Draw a SELECT of one column with one range, year or NULL filter."""
    condition = builder.draw_comparison()
    return Query(builder.table.name, (builder.take_output(),), (condition,))


def _draw_count(builder: QueryBuilder) -> Query:
    """Draw a count of rows, or at times of a text column's distinct values, with up to two filters."""
    counted = None
    if builder.rng.random() < _P_COUNT_DISTINCT:
        counted = builder.take(lambda column: column.kind == "text")
    return Query(builder.table.name, (), builder.draw_filters([0, 1, 1, 1, 1, 1, 2, 2]), "COUNT", counted)


def _draw_aggregate(builder: QueryBuilder) -> Query:
    """Draw a MIN, MAX, SUM or AVG with up to two filters."""
    query = builder.draw_aggregate()
    return replace(query, filters=builder.draw_filters([0, 1, 1, 1, 2, 2]))


def _draw_order(builder: QueryBuilder) -> Query:
    """Draw a SELECT of a text column sorted by a number or date, usually with a LIMIT, and with at most one filter."""
    rng = builder.rng
    order = builder.take(lambda column: column.kind in _ORDERED and None not in column.cells)
    selected = builder.take(lambda column: column.kind == "text")
    filters = builder.draw_filters([0, 0, 1])
    direction = choose(rng, ["DESC", "DESC", "ASC"])
    limit = choose(rng, [0, 1, 1, 1, 1, 3, 5])
    return Query(builder.table.name, (selected,), filters, order=order, direction=direction, limit=limit)


def _draw_group(builder: QueryBuilder) -> Query:
    """Draw an aggregate grouped by a column of repeating values, at times selecting only the top or bottom group."""
    rng = builder.rng
    group = builder.take(
        lambda column: (
            column.kind in ("text", "year")
            and 1 < len(set(column.cells)) < _MAX_DISTINCT_SHARE * len(column.cells)
        )
    )
    if rng.random() < _P_GROUP_AGGREGATE:
        query = builder.draw_aggregate()
    else:
        query = Query(builder.table.name, aggregate="COUNT")
    query = replace(query, selected=(group,), filters=builder.draw_filters([0, 0, 0, 1]))
    if query.aggregate in ("MIN", "MAX") or rng.random() < _P_ALL_GROUPS:
        return query
    return replace(query, direction=choose(rng, ["DESC", "DESC", "ASC"]), limit=1)


def _draw_join(builder: QueryBuilder) -> Query:
    """Draw a lookup, count or aggregate that is filtered or grouped by a column of a joined table."""
    joins, other = builder.draw_path()
    kind = choose(builder.rng, ["lookup", "lookup", "count", "aggregate", "group"])
    if (
        len(joins) == 2 and joins[0].parent == joins[1].parent
    ):  # two children of a table multiply each other's rows
        raise NoQuery
    if kind == "lookup":
        query = Query(builder.table.name, (builder.take_output(),))
    elif joins[0].parent == builder.table.name:  # the join would repeat the rows that are counted or summed
        raise NoQuery
    elif kind == "count" or (kind == "group" and builder.rng.random() < _P_JOINED_GROUP_COUNT):
        query = Query(builder.table.name, aggregate="COUNT")
    else:
        query = builder.draw_aggregate()
    if kind == "group":
        return replace(query, selected=(other.take(lambda column: column.kind == "text"),), joins=joins)
    return replace(query, filters=other.draw_filters([1]), joins=joins)


SHAPES: dict[str, Callable[[QueryBuilder], Query]] = {
    "lookup": _draw_lookup,
    "filters": _draw_filters,
    "comparison": _draw_comparison,
    "count": _draw_count,
    "aggregate": _draw_aggregate,
    "order": _draw_order,
    "group": _draw_group,
    "join": _draw_join,
}
"""The shapes in the order of their levels. Append only: memories and envelopes store the level."""

PRIORS = {
    "lookup": 8,
    "filters": 4,
    "comparison": 1.5,
    "count": 2,
    "aggregate": 2,
    "order": 1,
    "group": 1,
    "join": 2,
}
"""The relative frequency with which people are assumed to ask for each shape."""
