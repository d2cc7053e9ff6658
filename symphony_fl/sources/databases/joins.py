"""The joins of one SELECT. Conditions that the model wrote are kept, and foreign keys connect the other sources."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import networkx as nx
from sqlglot import exp

from symphony_fl.sources.databases.routes import Route, Step, compute_cost, list_links, list_routes
from symphony_fl.sources.databases.schema import Schema
from symphony_fl.sources.databases.syntax import (
    build_membership,
    equate,
    identify,
    list_conjuncts,
    list_keys,
    list_own,
)

MAX_DETOUR = 1.0  # cost beyond the best path's, up to which another path is an alternative
MAX_SCANNED_PAIRS = 1_000_000  # of rows, which a correlated subquery compares if it has no index


class MissingLink(LookupError):
    """A query needs two tables that no foreign key connects."""

    def __init__(self, first: str, second: str) -> None:
        super().__init__(f"no foreign key links {first} and {second}; declare one in tasks.rows.foreign_keys")


class Path(NamedTuple):
    """A route from the source `start`. `also` holds further last steps, of which any may match."""

    cost: float
    start: str
    route: Route
    also: Route = ()

    def describe(self) -> str:
        """Return its foreign keys."""
        names = [f"{step.link.child}.{'+'.join(step.link.columns)}" for step in self.route + self.also]
        return " or ".join([" and ".join(names[: len(self.route)]), *names[len(self.route) :]])


@dataclass
class Forks:
    """The choices of a path in one query. Each takes the cheapest, unless `picks` has another index for it."""

    picks: dict[int, int] = field(default_factory=dict)
    sizes: list[int] = field(default_factory=list)
    taken: list[str] = field(default_factory=list)
    detour: float = 0.0

    def choose(self, paths: Sequence[Path]) -> Path:
        """Return one of some sorted paths, and record the choice if there is one."""
        paths = [path for path in paths if path.cost <= paths[0].cost + MAX_DETOUR]
        if len(paths) == 1:
            return paths[0]
        path = paths[self.picks.get(len(self.sizes), 0)]
        self.sizes.append(len(paths))
        self.taken.append(path.describe())
        self.detour += path.cost - paths[0].cost
        return path


class Joins:
    """Rewrites a SELECT's joins in place. `aliases` maps its sources to tables, and gains those in between.

    `implied` gives, for each source that FROM did not name, the source that it hangs on and the step from there.
    """

    def __init__(self, schema: Schema, select: Any, aliases: dict[str, str], forks: Forks) -> None:
        self.schema = schema
        self.select = select
        self.aliases = aliases
        self.forks = forks
        self.implied: dict[str, tuple[str, Step]] = {}
        self._joined = list(aliases)[:1]
        self._written = list(select.args.get("joins") or [])
        self._sides = {join.this.alias_or_name: join.side for join in self._written}

    def complete(self) -> None:
        """Join all sources. Bound columns must have their source in `meta`. Raises MissingLink."""
        stated = self._link_stated()
        self.select.set("joins", None)
        for join in self._written:
            alias = join.this.alias_or_name
            group = nx.node_connected_component(stated, alias)
            if not _is_complete(join) and group.isdisjoint(self._joined):
                self._connect([name for name in self.aliases if name in group], join.side)
            if alias not in self._joined:
                self._joined.append(alias)
                self.select.append("joins", join)
            elif conditions := list_conjuncts(join.args.get("on")):
                sources = {alias, *(column.meta.get("source") for column in join.find_all(exp.Column))}
                last = [one for one in list_own(self.select, exp.Join) if one.this.alias_or_name in sources][
                    -1
                ]
                last.on(*conditions, copy=False)
                last.meta["is_obvious"] = False
        for alias in list(self.aliases):
            if alias not in self._joined:
                self._connect([alias])

    def correlate(self, alias: str, table: str) -> None:
        """Link an EXISTS subquery to the row of the outer source `alias`. Raises MissingLink."""
        if table in self.aliases.values():
            return
        paths = self._list_paths([table])
        best = paths[0]
        parallel = [
            one.route[-1] for one in paths[1:] if (one.start, one.route[:-1]) == (best.start, best.route[:-1])
        ]
        if parallel:  # "airports without flights" usually means neither from nor to them
            paths.insert(0, best._replace(cost=best.cost - MAX_DETOUR, also=tuple(parallel)))
        path = self.forks.choose(paths)
        near = self._follow(path.start, path.route[:-1])
        steps = (path.route[-1], *path.also)
        pairs = self.schema.tables[table].size * self.schema.tables[self.aliases[near]].size
        is_plain = not list_own(self.select, exp.AggFunc, exp.Group, exp.Limit)
        if pairs > MAX_SCANNED_PAIRS and is_plain and not self.schema.is_server:
            self.select.meta["keys"] = [list_keys(step, near, alias) for step in steps]
        else:
            self.select.where(exp.or_(*(equate(step, near, alias) for step in steps)), copy=False)

    def _link_stated(self) -> nx.Graph:
        """Return the sources, with an edge where an ON, or an equality in WHERE, compares two that FROM names."""
        graph = nx.empty_graph(self.aliases)
        named = {*self._joined, *self._sides}
        for node in list_own(self.select, exp.Predicate):
            if isinstance(node, exp.EQ) or node.find_ancestor(exp.Join):
                sources = {column.meta.get("source") for column in node.find_all(exp.Column)}
                if not node.find(exp.Select):
                    nx.add_path(graph, sources & named)
        return graph

    def _list_paths(self, tables: Sequence[str]) -> list[Path]:
        """Return the paths from a joined source to any of `tables`, the cheapest first. Raises MissingLink."""
        closed = {*tables, *(self.aliases[name] for name in self._joined)}
        paths = []
        for start in self._joined:
            is_at_parent = start in self.implied and self.implied[start][1].is_up
            for table in dict.fromkeys(tables):
                for route in list_routes(self.schema, self.aliases[start], table):
                    if closed.isdisjoint(step.table for step in route[:-1]):
                        cost = compute_cost(
                            self.schema, route, self.aliases.values(), is_at_parent=is_at_parent
                        )
                        paths.append(Path(cost, start, route))
        if not paths:
            raise MissingLink(self.aliases[self._joined[0]], tables[0])
        return sorted(paths, key=lambda path: path.cost)

    def _connect(self, aliases: Sequence[str], side: str = "") -> None:
        """Join the nearest of some sources."""
        path = self.forks.choose(self._list_paths([self.aliases[alias] for alias in aliases]))
        self._follow(path.start, path.route, side)

    def _follow(self, near: str, steps: Iterable[Step], side: str = "") -> str:
        """Join the tables of some steps from the source `near`, and return the last source."""
        for step in steps:
            waiting = (
                name
                for name, table in self.aliases.items()
                if table == step.table and name not in self._joined
            )
            far = next(waiting, step.table)
            self.aliases[far] = step.table
            self._joined.append(far)
            if far not in self._sides:
                self.implied[far] = near, step
            alias = None if far.lower() == step.table.lower() else identify(far)
            source = exp.table_(identify(step.table), alias=alias)
            join = exp.Join(
                this=source, on=equate(step, near, far), side=self._sides.get(far) or side or None
            )
            join.meta["is_obvious"] = len(list_links(self.schema, step.link.child, step.link.parent)) == 1
            self.select.append("joins", join)
            near = far
        return near


def _is_complete(join: Any) -> bool:
    """Return whether a join states its condition, and none of it had to be dropped."""
    if join.kind == "CROSS" or join.method or join.args.get("using"):
        return True
    return bool(join.find(exp.Column)) and not join.meta.get("is_partial")


def replace_large_exists(select: Any) -> None:
    """Turn the EXISTS of a subquery that `Joins.correlate` found large into an IN, which needs no index."""
    if keys := select.meta.get("keys"):
        tests = exp.or_(*(build_membership(outer, inner, select) for inner, outer in keys))
        select.parent.replace(exp.paren(tests).is_(exp.true()))  # a NULL key must not make it unknown
