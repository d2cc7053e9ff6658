"""The paths of foreign keys between two tables, and how plausible each is as the meaning of a question.

Members and books are related by loans, and also by belonging to the same branch. A path through such a shared parent
pairs all its children with each other, which a question rarely means.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from functools import lru_cache
from itertools import islice
from typing import NamedTuple

import networkx as nx

from symphony_fl.sources.databases.schema import Schema
from symphony_fl.sources.databases.tables import Link

MAX_HOPS = 8
MAX_ROUTES = 64
EXTRA_HOPS = 2  # beyond the shortest path
# Costs, where an ordinary step has 1
_NAMED_TABLE = 0.25
_SHARED_PARENT = 2.5
_VIEW = MAX_HOPS  # a view only repeats the tables' relations, and may filter them


class Step(NamedTuple):
    """A foreign key, followed to `table`."""

    link: Link
    table: str

    @property
    def is_up(self) -> bool:
        """Whether it leads to the parent, and so to at most one row."""
        return self.link.parent == self.table


Route = tuple[Step, ...]


def list_links(schema: Schema, first: str, second: str) -> list[Link]:
    """Return the foreign keys between two tables."""
    return [link for link in schema.links if {link.child, link.parent} == {first, second}]


@lru_cache(maxsize=4096)
def list_routes(schema: Schema, start: str, goal: str) -> list[Route]:
    """Return the paths between two different tables, the shortest first."""
    distances = nx.single_source_shortest_path_length(schema.graph, goal, MAX_HOPS)

    def extend(visited: tuple[str, ...], hops: int) -> Iterator[Route]:
        """Yield the paths of exactly `hops` steps from the last visited table."""
        if visited[-1] == goal:
            if not hops:
                yield ()
            return
        for table in schema.graph[visited[-1]]:
            if table not in visited and distances.get(table, hops) < hops:
                for rest in extend((*visited, table), hops - 1):
                    yield from ((Step(link, table), *rest) for link in list_links(schema, visited[-1], table))

    if not (shortest := distances.get(start)):
        return []
    routes = (route for extra in range(EXTRA_HOPS + 1) for route in extend((start,), shortest + extra))
    return list(islice(routes, MAX_ROUTES))


def compute_cost(
    schema: Schema, route: Route, named: Collection[str] = (), *, is_at_parent: bool = False
) -> float:
    """Return a path's implausibility, given the tables that the query has `named`.

    `is_at_parent` says that the path's start was itself reached from one of its children.
    """
    cost = 0.0
    for step in route:
        if is_at_parent and not step.is_up:
            cost += _SHARED_PARENT
        is_at_parent = step.is_up
        if step.table in named:
            cost += _NAMED_TABLE
        elif schema.tables[step.table].is_view:
            cost += 1 + _VIEW
        else:
            cost += 1
    return cost


@lru_cache(maxsize=4096)
def find_plausible_paths(schema: Schema, start: str, hops: int) -> dict[str, list[str]]:
    """Return the tables on the most plausible path to each table within `hops`."""
    paths = {}
    for goal in nx.single_source_shortest_path_length(schema.graph, start, hops):
        route = min(list_routes(schema, start, goal), key=lambda one: compute_cost(schema, one), default=())
        paths[goal] = [start, *(step.table for step in route)]
    return paths
