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
from difflib import SequenceMatcher
from functools import lru_cache
from itertools import combinations, pairwise
from typing import Any, NamedTuple

import networkx as nx
from sqlglot import exp, parse_one
from sqlglot.errors import SqlglotError

from symphony_fl.sources.databases.linking import find_values
from symphony_fl.sources.databases.names import make_singular, quote_name, spell_name, split_words
from symphony_fl.sources.databases.schema import Column, Link, Schema

MAX_QUERY_CHARS = 2000
MAX_HOPS = 4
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

logging.getLogger("sqlglot").setLevel(logging.ERROR)  # it warns about candidates that the user never sees


class Resolved(NamedTuple):
    """Plain SQL, the number of names in it that were guessed, and the columns that the model meant."""

    sql: str
    guesses: int = 0
    columns: tuple[Column, ...] = ()


@lru_cache(maxsize=4096)
def resolve_query(schema: Schema, query: str) -> Resolved:
    """Return a query as plain SQL. One that is complete, or that cannot be parsed or resolved, stays as written."""
    try:
        tree = parse_one(query, read="sqlite") if len(query) <= MAX_QUERY_CHARS else None
        if not isinstance(tree, exp.Query) or tree.find(exp.With):
            return Resolved(query)
        written = tree.sql("sqlite")
        scopes: dict[int, _Scope] = {}
        for select in list(tree.find_all(exp.Select)):  # outer ones first
            scopes[id(select)] = _Scope(schema, select, scopes.get(id(select.parent_select)))
            scopes[id(select)].resolve()
        sql = _split_contradiction(tree).sql("sqlite")
    except (SqlglotError, RecursionError, LookupError):
        return Resolved(query)
    columns = tuple(column for scope in scopes.values() for column in scope.columns)
    return Resolved(query if sql == written else sql, sum(one.guesses for one in scopes.values()), columns)


@lru_cache(maxsize=4096)
def find_paths(schema: Schema, tables: tuple[str, ...]) -> dict[str, list[str]]:
    """Return the shortest path of foreign keys from any of `tables` to each table within reach, the nearest first."""
    paths = nx.multi_source_dijkstra_path(schema.graph, tables, cutoff=MAX_HOPS)
    return dict(sorted(paths.items(), key=lambda item: len(item[1])))


def list_links(schema: Schema, first: str, second: str) -> list[Link]:
    """Return the foreign keys between two tables."""
    return [link for link in schema.links if {link.child, link.parent} == {first, second}]


def find_column(schema: Schema, tables: tuple[str, ...], name: str, owner: str = "") -> Column:
    """Return the column of that name in the table `owner` or else nearest to `tables`, or the most similar one.

    Raises LookupError if none is similar.
    """
    paths = find_paths(schema, tuple(dict.fromkeys([owner, *tables] if owner else tables)))
    columns = [column for table in paths for column in schema.tables[table].columns]
    if exact := [column for column in columns if column.name.lower() == name.lower()]:
        return exact[0]

    def score(column: Column) -> float:
        similarity = max(_compare(name, column.name), _compare(name, f"{column.table} {column.name}"))
        return similarity - 0.08 * (len(paths[column.table]) - 1) + 0.05 * (column.table == owner)

    if score(best := max(columns, key=score)) < MIN_SIMILARITY:
        raise LookupError(name)
    return best


class _Scope:
    """One SELECT, which `resolve` rewrites in place. `aliases` maps the names of its sources to tables."""

    def __init__(self, schema: Schema, select: Any, outer: _Scope | None) -> None:
        self.schema = schema
        self.select = select
        self.outer = outer
        self.guesses = 0
        self.aliases: dict[str, str] = {}
        self.columns: list[Column] = []

    def resolve(self) -> None:
        """Bind the tables, columns and values, and add the joins and groups. Raises LookupError."""
        sources = [one.this for one in self._list(exp.From, exp.Join)]
        if not sources or not all(isinstance(one.this, exp.Identifier) for one in sources):
            return  # the columns of subqueries and table functions are not in the schema
        for node in sources:
            if (table := self._find_table(node.name)).lower() != node.name.lower():
                self.guesses += 1
                node.set("this", _identify(table))
            self.aliases[node.alias_or_name] = table
        joins = self.select.args.get("joins") or []
        if is_derived := not all(map(self._is_complete, joins)):
            self.select.set("joins", None)
        named = dict(self.aliases)
        bound = [(node, *found) for node in self._list(exp.Column) if (found := self._bind(node))]
        joined = list(named)[:1] if is_derived else list(named)
        sides = {join.this.alias_or_name: join.side for join in joins}
        for alias in list(self.aliases):
            self._join(alias, joined, sides.get(alias, ""))
        if self.outer and isinstance(self.select.parent, exp.Exists) and len(bound) == len(self.columns):
            self._correlate(self.outer, joined)
        for node, alias, column in bound:
            if node.name.lower() != column.name.lower():
                node.set("this", _identify(column.name))
            owners = [table for table in self.aliases.values() if self._has_column(table, column.name)]
            if (node.table or len(owners) > 1) and node.table.lower() != alias.lower():
                node.set("table", _identify(alias))
            equals_number = isinstance(node.parent, exp.EQ | exp.NEQ) and node.parent.expression.is_number
            if column.has_numerals and (equals_number or isinstance(node.parent, _NUMERIC_USES)):
                node.replace(exp.cast(exp.func("NULLIF", node.copy(), "''"), "REAL"))
        self._add_groups()

    def _list(self, *kinds: type) -> list[Any]:
        """Return the nodes of these kinds outside subqueries, in the order of the text."""
        nodes = [
            node for node in self.select.find_all(*kinds, bfs=False) if node.parent_select is self.select
        ]
        return sorted(nodes, key=lambda node: not isinstance(node, exp.From))

    def _find_table(self, name: str) -> str:
        """Return the table with the most similar name, or else with the most of the query's columns."""
        if table := self.schema.find_table(name):
            return table.name
        names = [node.name for node in self._list(exp.Column)]

        def score(table: str) -> float:
            return _compare(name, table) + 0.3 * sum(self._has_column(table, one) for one in names)

        if score(best := max(self.schema.tables, key=score)) < MIN_SIMILARITY and len(self.schema.tables) > 1:
            raise LookupError(name)
        return best

    def _has_column(self, table: str, name: str) -> bool:
        return any(column.name.lower() == name.lower() for column in self.schema.tables[table].columns)

    def _find_alias(self, name: str) -> str:
        return next((alias for alias in self.aliases if alias.lower() == name.lower()), "")

    def _is_complete(self, join: Any) -> bool:
        """Return whether a join states its condition, with columns that exist."""
        if join.kind == "CROSS" or join.method or join.args.get("using"):
            return True
        columns = list(join.find_all(exp.Column))
        return bool(columns) and all(
            not node.table
            or ((alias := self._find_alias(node.table)) and self._has_column(self.aliases[alias], node.name))
            for node in columns
        )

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
        while outer and not alias and is_compared:  # a correlation that the model wrote
            for name, table in outer.aliases.items():
                is_meant = name.lower() == node.table.lower() if node.table else not is_own
                if is_meant and self._has_column(table, node.name):
                    return name, find_column(self.schema, (table,), node.name)
            outer = outer.outer
        if (
            node.this.quoted
            and not node.table
            and not is_own
            and isinstance(node.parent, exp.Predicate)
            and node.arg_key != "this"
        ):
            return None  # SQLite reads it as text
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
        return alias, column

    def _bind_value(self, node: Any, column: Column, tables: tuple[str, ...]) -> Column:
        """Respell the text that a column is equated with. Return the column, or a namesake that has that value."""
        value = node.parent.expression if isinstance(node.parent, exp.EQ | exp.NEQ) else None
        if not isinstance(value, exp.Literal) or not value.is_string:
            return column
        names = [column.table, *(() if node.table else find_paths(self.schema, tables))]
        for table in (self.schema.tables[name] for name in names if self._has_column(name, column.name)):
            for other, cells in find_values(self.schema, [table], value.name).items():
                same = [
                    cell for cell in cells if str(cell).strip().casefold() == value.name.strip().casefold()
                ]
                if same and other.name.lower() == column.name.lower():
                    if value.name not in other.cells:
                        value.set("this", str(same[0]))
                    return other
        return column

    def _join(self, alias: str, joined: list[str], side: str = "") -> None:
        """Join a source to those in `joined`, through the tables in between."""
        if alias in joined:
            return
        path = find_paths(self.schema, tuple(self.aliases[name] for name in joined))[self.aliases[alias]]
        names = {table: name for name, table in reversed(self.aliases.items())}
        for near, far in pairwise(path):
            name = names.setdefault(far, far)
            self.aliases[name] = far
            joined.append(name)
            table = exp.table_(_identify(far), alias=None if name.lower() == far.lower() else _identify(name))
            condition = _equate(list_links(self.schema, near, far)[0], names)
            self.select.append("joins", exp.Join(this=table, on=condition, side=side or None))

    def _correlate(self, outer: _Scope, joined: list[str]) -> None:
        """Link an EXISTS subquery to the outer row, by any of the foreign keys that lead there."""
        alias, table = next(iter(outer.aliases.items()), ("", ""))
        path = find_paths(self.schema, tuple(self.aliases.values()))[table]
        if len(path) > 1:
            name = next((name for name, one in self.aliases.items() if one == path[-2]), path[-2])
            self.aliases[name] = path[-2]
            self._join(name, joined)
            links = list_links(self.schema, *path[-2:])
            self.select.where(
                exp.or_(*(_equate(one, {table: alias, path[-2]: name}) for one in links)), copy=False
            )

    def _add_groups(self) -> None:
        """Group by the plain outputs if the query counts, sums or averages per row without a GROUP BY."""
        plain = [
            one.copy() for one in self.select.expressions if isinstance(one, exp.Column) and not one.is_star
        ]
        totals = [
            node for node in self._list(exp.Count, exp.Sum, exp.Avg) if not node.find_ancestor(exp.Window)
        ]
        if plain and totals and not self.select.args.get("group"):
            self.select.group_by(*plain, copy=False)


def _split_contradiction(tree: Any) -> Any:
    """Return an INTERSECT for a listing with two conditions that no single row meets, or else the query itself."""
    where = tree.args.get("where")
    if not where or not isinstance(where.this, exp.And) or tree.find(exp.AggFunc, exp.Order, exp.Limit):
        return tree
    parts = list(where.this.flatten())
    for pair in combinations(parts, 2):
        if _excludes(*pair) or _excludes(*pair[::-1]):
            halves = (
                tree.where(*(one for one in parts if one is not other), append=False) for other in pair[::-1]
            )
            return exp.intersect(*halves)
    return tree


def _excludes(first: Any, second: Any) -> bool:
    """Return whether conditions have the form `x = a` and `x = b`, or `x < a` and `x > b` with a at most b."""
    one = first.expression
    other = second.expression
    if first.this != second.this or not (isinstance(one, exp.Literal) and isinstance(other, exp.Literal)):
        return False
    if isinstance(first, exp.LT) and isinstance(second, exp.GT) and one.is_number and other.is_number:
        return float(one.name) <= float(other.name)
    return isinstance(first, exp.EQ) and isinstance(second, exp.EQ) and one != other


def _equate(link: Link, aliases: dict[str, str]) -> Any:
    """Return the condition of a foreign key, between the sources that `aliases` gives for its tables."""
    child = _identify(aliases[link.child])
    parent = _identify(aliases[link.parent])
    pairs = zip(map(_identify, link.columns), map(_identify, link.targets), strict=True)
    return exp.and_(*(exp.column(one, child).eq(exp.column(other, parent)) for one, other in pairs))


def _identify(name: str) -> exp.Identifier:
    return exp.Identifier(this=name, quoted=quote_name(name) != name)


@lru_cache(maxsize=65536)
def _compare(first: str, second: str) -> float:
    """Return the similarity of two names in [0, 1], whatever their case, separators and number."""
    one, other = ("".join(map(make_singular, split_words(spell_name(name)))) for name in (first, second))
    return SequenceMatcher(None, one, other).ratio()
