"""From a model's query to plain SQL. The model need not write the parts that follow from the schema.

    SELECT total FROM orders WHERE city = 'lyon'        joins the nearest table with `city`, and respells the value
    FROM customers JOIN orders                          gains its ON, and any tables in between
    WHERE NOT EXISTS (SELECT * FROM orders)             is correlated with the outer row
    WHERE year = 2023 AND year = 2024                   becomes an INTERSECT

This follows NatSQL (Gan et al., arXiv 2109.05153), but ordinary SQL stays valid, so a capable model has nothing to
unlearn. An unknown name becomes the most similar one of the schema, and counts as a guess.
"""

from __future__ import annotations

import logging
from collections.abc import Callable
from difflib import SequenceMatcher
from functools import lru_cache
from typing import Any, NamedTuple

import networkx as nx
from sqlglot import exp, parse_one
from sqlglot.errors import SqlglotError

from symphony_fl.learning.executors.sql_guard import SqlError
from symphony_fl.sources.databases.filters import count_rows_once, split_contradiction
from symphony_fl.sources.databases.joins import Forks, Joins, MissingLink, replace_large_exists
from symphony_fl.sources.databases.linking import list_spellings
from symphony_fl.sources.databases.names import make_singular, spell_name, split_words
from symphony_fl.sources.databases.routes import MAX_HOPS
from symphony_fl.sources.databases.schema import Schema
from symphony_fl.sources.databases.syntax import (
    convert_quoted_texts,
    identify,
    list_conjuncts,
    list_own,
    write_short,
)
from symphony_fl.sources.databases.tables import Column

MAX_QUERY_CHARS = 2000
MAX_RESOLUTIONS = 4
MIN_SIMILARITY = 0.5
_NUMERIC_USES = (
    exp.GT,
    exp.GTE,
    exp.LT,
    exp.LTE,
    exp.Between,
    exp.Ordered,
    exp.Min,
    exp.Max,
    exp.Sum,
    exp.Avg,
)
_ARITHMETIC = (exp.Add, exp.Sub, exp.Mul, exp.Div)

logging.getLogger("sqlglot").setLevel(logging.ERROR)  # it warns about candidates that the user never sees


LookUp = Callable[[Column, str], list[str]]
"""Returns the spellings of a text among all cells of a column. Raises SqlError."""


class Resolved(NamedTuple):
    """Plain SQL, the number of names in it that were guessed, and the columns that the model meant.

    Attributes
    ----------
    path : the foreign keys that were taken where there was a choice.
    detour : their cost beyond that of the most plausible ones.
    outline : the short form with all tables written out, which is compared with the question.
    problem : why the query could not be completed, so that its result would mislead.
    quantities : the columns that it sorts, bounds or computes with.
    """

    sql: str
    guesses: int = 0
    columns: tuple[Column, ...] = ()
    path: str = ""
    detour: float = 0.0
    outline: str = ""
    problem: str = ""
    quantities: tuple[Column, ...] = ()


@lru_cache(maxsize=4096)
def resolve_query(schema: Schema, query: str) -> Resolved:
    """Return a query as plain SQL. One that is complete, or that cannot be parsed or resolved, stays as written."""
    return _resolve(schema, query, Forks(), None)


def list_resolutions(schema: Schema, query: str, look_up: LookUp | None = None) -> list[Resolved]:
    """Return a query with its most plausible joins, and then with one other path each."""
    forks = Forks()
    first = _resolve(schema, query, forks, look_up)
    picks = sorted((pick, fork) for fork, size in enumerate(forks.sizes) for pick in range(1, size))
    others = [
        _resolve(schema, query, Forks({fork: pick}), look_up) for pick, fork in picks[: MAX_RESOLUTIONS - 1]
    ]
    return [first, *(one for one in others if one.path)]


def _resolve(schema: Schema, query: str, forks: Forks, look_up: LookUp | None) -> Resolved:
    scopes: dict[int, _Scope] = {}
    try:
        tree = parse_one(query, read="sqlite") if len(query) <= MAX_QUERY_CHARS else None
        if not isinstance(tree, exp.Query) or tree.find(exp.With):
            return Resolved(query)
        written = convert_quoted_texts(schema, tree).sql("sqlite")
        for select in list(tree.find_all(exp.Select)):  # outer ones first
            scope = _Scope(schema, select, scopes.get(id(select.parent_select)), look_up)
            scopes[id(select)] = scope
            scope.resolve(forks)
        outline = write_short(split_contradiction(tree))
        for scope in reversed(scopes.values()):  # these steps copy subqueries
            if scope.joins:
                count_rows_once(scope.joins)
                replace_large_exists(scope.select)
        sql = split_contradiction(tree).sql("sqlite")
    except MissingLink as error:
        return Resolved(query, problem=str(error))
    except SqlglotError, RecursionError, LookupError:
        return Resolved(query)
    return Resolved(
        query if sql == written else sql,
        guesses=sum(scope.guesses for scope in scopes.values()),
        columns=tuple(column for scope in scopes.values() for column in scope.columns),
        path=" and ".join(forks.taken),
        detour=forks.detour,
        outline=outline,
        problem=max((scope.problem for scope in scopes.values()), default=""),
        quantities=tuple(column for scope in scopes.values() for column in scope.quantities),
    )


@lru_cache(maxsize=4096)
def find_paths(schema: Schema, tables: tuple[str, ...]) -> dict[str, list[str]]:
    """Return the shortest path of foreign keys from any of `tables` to each table within reach, the nearest first."""
    paths = nx.multi_source_dijkstra_path(schema.graph, tables, cutoff=MAX_HOPS)
    return dict(sorted(paths.items(), key=lambda item: len(item[1])))


def find_column(schema: Schema, tables: tuple[str, ...], name: str, owner: str = "") -> Column:
    """Return the column of that name in the table `owner` or else nearest to `tables`, or the most similar one.

    Raises LookupError if none is similar.
    """
    paths = find_paths(schema, tuple(dict.fromkeys([owner, *tables] if owner else tables)))
    columns = [column for table in paths for column in schema.tables[table].columns]
    if schema.reading.is_full:
        columns.sort(key=lambda one: schema.tables[one.table].is_view and len(paths[one.table]) > 1)
    if exact := [column for column in columns if column.name.lower() == name.lower()]:
        return exact[0]

    def score(column: Column) -> float:
        similarity = max(_compare(name, column.name), _compare(name, f"{column.table} {column.name}"))
        return similarity - 0.08 * (len(paths[column.table]) - 1) + 0.05 * (column.table == owner)

    if score(best := max(columns, key=score)) < MIN_SIMILARITY:
        holders = [table.name for table in schema.tables.values() if table.find_column(name)]
        if holders:
            raise MissingLink(tables[0], holders[0])
        raise LookupError(name)
    return best


class _Scope:
    """One SELECT, which `resolve` rewrites in place. `aliases` maps the names of its sources to tables."""

    def __init__(self, schema: Schema, select: Any, outer: _Scope | None, look_up: LookUp | None) -> None:
        self.schema = schema
        self.select = select
        self.outer = outer
        self.look_up = look_up
        self.joins: Joins | None = None
        self.problem = ""
        self.guesses = 0
        self.aliases: dict[str, str] = {}
        self.columns: list[Column] = []
        self.quantities: list[Column] = []

    def resolve(self, forks: Forks) -> None:
        """Bind the tables, columns and values, and add the joins and groups. Raises LookupError."""
        sources = [one.this for one in list_own(self.select, exp.From, exp.Join)]
        if not sources or not all(isinstance(one.this, exp.Identifier) for one in sources):
            return  # the columns of subqueries and table functions are not in the schema
        for node in sources:
            if (table := self._find_table(node.name)).lower() != node.name.lower():
                self.guesses += 1
                node.set("this", identify(table))
            self.aliases[node.alias_or_name] = table
        self._check_written_joins()
        bound = [
            (node, *binding) for node in list_own(self.select, exp.Column) if (binding := self._bind(node))
        ]
        self.joins = Joins(self.schema, self.select, self.aliases, forks)
        self.joins.complete()
        is_correlated = len(bound) > len(self.columns)
        if (
            self.outer
            and self.outer.aliases
            and isinstance(self.select.parent, exp.Exists)
            and not is_correlated
        ):
            self.joins.correlate(*next(iter(self.outer.aliases.items())))
        for node, alias, column in bound:
            if node.name.lower() != column.name.lower():
                node.set("this", identify(column.name))
            owners = [table for table in self.aliases.values() if self._has_column(table, column.name)]
            if (node.table or len(owners) > 1) and node.table.lower() != alias.lower():
                node.set("table", identify(alias))
            equals_number = isinstance(node.parent, exp.EQ | exp.NEQ) and node.parent.expression.is_number
            is_ordered = isinstance(node.parent, _NUMERIC_USES)
            is_quantity = is_ordered or isinstance(node.parent, _ARITHMETIC)
            if is_quantity:
                self.quantities.append(column)
            if (column.placeholders and is_quantity) or (
                column.has_numerals and (equals_number or is_ordered)
            ):
                _convert_quantity(node, column)
        self._add_groups()

    def _find_table(self, name: str) -> str:
        """Return the table with the most similar name, or else with the most of the query's columns."""
        if table := self.schema.find_table(name):
            return table.name
        names = [node.name for node in list_own(self.select, exp.Column)]

        def score(table: str) -> float:
            return _compare(name, table) + 0.3 * sum(self._has_column(table, one) for one in names)

        if score(best := max(self.schema.tables, key=score)) < MIN_SIMILARITY and len(self.schema.tables) > 1:
            raise LookupError(name)
        return best

    def _has_column(self, table: str, name: str) -> bool:
        return self.schema.tables[table].find_column(name) is not None

    def _find_alias(self, name: str) -> str:
        return next((alias for alias in self.aliases if alias.lower() == name.lower()), "")

    def _check_written_joins(self) -> None:
        """Drop the parts of an ON with unknown columns, and add the tables that only an ON names."""
        joins = []
        for join in self.select.args.get("joins") or []:
            parts = list_conjuncts(join.args.get("on"))
            valid = []
            for part in parts:
                columns = [one for one in part.find_all(exp.Column) if one.parent_select is self.select]
                owners = [self._find_owner(one) for one in columns if not self.is_visible(one)]
                if not all(owners):
                    continue
                valid.append(part)
                for table in owners:
                    if table not in self.aliases.values():
                        self.aliases[table] = table
                        joins.append(exp.Join(this=exp.table_(identify(table)), side=join.side or None))
            if len(valid) < len(parts):
                join.set("on", exp.and_(*valid, copy=False) if valid else None)
                join.meta["is_partial"] = True
            joins.append(join)
        self.select.set("joins", joins or None)

    def is_visible(self, node: Any) -> bool:
        """Return whether a source of this or an outer SELECT has a column as it is written."""
        for alias, table in self.aliases.items():
            is_known = self._has_column(table, node.name) or node.name.lower() == "rowid"
            if is_known and node.table.lower() in ("", alias.lower()):
                return True
        return self.outer is not None and self.outer.is_visible(node)

    def _find_owner(self, node: Any) -> str:
        """Return the nearest table that has a column as it is written, or an empty text."""
        for table in find_paths(self.schema, tuple(self.aliases.values())):
            if self._has_column(table, node.name) and node.table.lower() in ("", table.lower()):
                return table
        return ""

    def _bind(self, node: Any) -> tuple[str, Column] | None:
        """Return a name's source and column, adding the source if needed. None: it is not a column's name."""
        tables = tuple(dict.fromkeys(self.aliases.values()))
        alias = self._find_alias(node.table)
        is_own = any(self._has_column(table, node.name) for table in tables)
        outputs = {one.alias.lower() for one in self.select.expressions} | {"rowid"}
        if node.is_star or (
            node.name.lower() in outputs and not is_own and not node.find_ancestor(exp.Alias)
        ):
            return None
        outer = self.outer
        is_compared = isinstance(node.parent, exp.Binary) and not node.parent.find(exp.Literal)
        has_alias = node.table and not self.schema.find_table(node.table)
        while outer and not alias and (is_compared or has_alias):  # a correlation that the model wrote
            for name, table in outer.aliases.items():
                is_meant = name.lower() == node.table.lower() if node.table else not is_own
                if is_meant and self._has_column(table, node.name):
                    return name, find_column(self.schema, (table,), node.name)
            outer = outer.outer
        named = self.schema.find_table(node.table)
        if alias:
            owner = self.aliases[alias]
        elif named:
            owner = named.name
        else:
            owner = ""
        column = find_column(self.schema, tables, node.name, owner)
        self.guesses += column.name.lower() != node.name.lower()
        column = self._bind_value(node, column, tables)
        self.columns.append(column)
        if not alias or column.table != owner:
            alias = next(
                (name for name, table in self.aliases.items() if table == column.table), column.table
            )
        self.aliases[alias] = column.table
        node.meta["source"] = alias
        return alias, column

    def _bind_value(self, node: Any, column: Column, tables: tuple[str, ...]) -> Column:
        """Respell the texts that a column is equated with. Return the column, or a namesake that has such a text."""
        if not isinstance(node.parent, exp.EQ | exp.NEQ | exp.In):
            return column
        values = [one for one in node.parent.iter_expressions() if one.is_string]
        names = [column.table]
        if values and not node.table:
            names += find_paths(self.schema, tables)
        for name in dict.fromkeys(names):
            other = self.schema.tables[name].find_column(column.name)
            if other and sum(self._respell(value, other, is_own=other == column) for value in values):
                return other
        return column

    def _respell(self, value: Any, column: Column, *, is_own: bool) -> bool:
        """Give a literal the column's spelling, and return whether the column has it."""
        spellings = list_spellings(self.schema, column, value.name)
        if self.look_up and is_own and value.name not in spellings:
            try:
                spellings = self.look_up(column, value.name) or spellings
            except SqlError as error:
                if not spellings:
                    self.problem = (
                        f"the search for a value in {column.table}.{column.name} failed: {error.detail}"
                    )
        if spellings and value.name not in spellings:
            value.set("this", spellings[0])
        return bool(spellings)

    def _add_groups(self) -> None:
        """Group by the plain outputs if the query counts, sums or averages per row without a GROUP BY."""
        plain = [
            one.copy() for one in self.select.expressions if isinstance(one, exp.Column) and not one.is_star
        ]
        totals = [
            node
            for node in list_own(self.select, exp.Count, exp.Sum, exp.Avg)
            if not node.find_ancestor(exp.Window)
        ]
        if plain and totals and not self.select.args.get("group"):
            self.select.group_by(*plain, copy=False)


def _convert_quantity(node: Any, column: Column) -> None:
    """Read a column as numbers or dates in one place of a query. Its placeholders become NULL, and sort last."""
    if column.placeholders and isinstance(node.parent, exp.Ordered):
        node.parent.set("nulls_first", False)
    value = node.copy()
    for text in column.placeholders or ("",):
        value = exp.Nullif(this=value, expression=exp.Literal.string(text))
    node.replace(value if column.kind == "date" else exp.cast(value, "REAL"))


@lru_cache(maxsize=65536)
def _compare(first: str, second: str) -> float:
    """Return the similarity of two names in [0, 1], whatever their case, separators and number."""
    one, other = ("".join(map(make_singular, split_words(spell_name(name)))) for name in (first, second))
    return SequenceMatcher(None, one, other).ratio()
