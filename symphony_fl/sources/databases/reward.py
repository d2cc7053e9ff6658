"""The reward of all SQL skills: a query must return the gold query's rows on the data and on variants of it.

Columns may be in any order, and so may rows that the gold query does not order. Where a LIMIT cuts through equal sort
keys, any of the tied rows are right, and so are all of them.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import groupby
from typing import Any

from symphony_fl.learning.executors.sql import Database, canonicalize_rows, parse
from symphony_fl.learning.executors.sql_guard import Row, SqlError, SqlLimits
from symphony_fl.sources.databases.variants import Key, Variants

VARIANTS = 48
MAX_TIES = 2000  # rows beyond a LIMIT that are searched for ties
_MAX_COLUMN_ORDERS = 500  # partial ones that are tried
_parse_shared = lru_cache(maxsize=64)(parse)  # callers copy a tree before changing it


def agrees_on_variants(
    database: Database, gold: str, query: str, limits: SqlLimits, keys: Sequence[Key] = ()
) -> bool:
    """Return whether no variant of a database tells two queries apart. Raises SqlError if `query` fails.

    `keys` are foreign keys besides the declared ones.
    """
    if _parse_shared(gold) == _parse_shared(query):
        return True
    gold, query = _lower_counts(gold, query)
    variants = Variants(database, [_parse_shared(gold), _parse_shared(query)], limits, keys)
    for seed in range(VARIANTS):
        with Database.from_script(variants.write_script(seed)) as variant:
            try:
                expected = variant.query(gold, limits)
            except SqlError:  # such as an overflow, which is not the answer's fault
                continue
            if agrees(variant, gold, expected, query, limits):
                continue
            # MAX of no rows is NULL, where ORDER BY with LIMIT 1 returns nothing.
            is_void = [set(row) for row in (*expected, *variant.query(query, limits))] == [{None}]
            if not (is_void or _is_arbitrary(variant, gold, limits)):
                return False
    return True


def agrees(database: Database, gold: str, expected: Sequence[Row], query: str, limits: SqlLimits) -> bool:
    """Return whether a query returns `expected`, the rows of `gold`, on one database. Raises SqlError if it fails."""
    expected = canonicalize_rows(expected)
    rows = canonicalize_rows(database.query(query, limits))
    if not (expected and rows):
        return expected == rows
    is_ordered = _parse_shared(gold).args.get("order")
    if len(rows) == len(expected) and fits([[row] for row in expected] if is_ordered else [expected], rows):
        return True
    if not is_ordered:  # the answer's LIMIT may cut a tie that the gold query returns whole
        gold, expected, rows = query, rows, expected
    ranks = _rank_rows(database, gold, len(expected), limits) if len(rows) >= len(expected) else []
    is_complete = len(rows) == sum(map(len, ranks)) or (is_ordered and len(rows) == len(expected))
    return bool(ranks and is_complete) and fits(ranks, rows)


def fits(ranks: Sequence[Sequence[Row]], rows: Sequence[Row]) -> bool:
    """Return whether some order of columns makes `rows` a prefix of `ranks`, which are groups of unordered rows."""
    width = len(ranks[0][0])
    columns = list(zip(*rows, strict=True))
    if len(columns) != width:
        return False
    ranked = [(rank, *row) for rank, group in enumerate(ranks) for row in group]
    positions = [row[0] for row in ranked]
    pending: list[tuple[int, ...]] = [(), tuple(range(width))]
    for _ in range(_MAX_COLUMN_ORDERS):
        if not pending or len(rows) > len(ranked):
            break
        order = pending.pop()
        actual = Counter(zip(positions, *(columns[index] for index in order), strict=False))
        if actual <= Counter(row[: 1 + len(order)] for row in ranked):
            if len(order) == width:
                return True
            distinct = {columns[index]: index for index in reversed(range(width)) if index not in order}
            pending += [(*order, index) for index in distinct.values()]
    return False


def _rank_rows(database: Database, query: str, count: int, limits: SqlLimits) -> list[list[Row]]:
    """Return a query's first `count` rows and their ties, grouped by sort key; none if the keys are unknown."""
    tree = _parse_shared(query).copy()
    if not tree.args.get("order"):
        return []
    names = [
        output.alias.lower() if tree.key == "select" else output.output_name.lower()
        for output in tree.selects
    ]
    positions = []
    added = []
    for key in (ordered.this for ordered in tree.args["order"].expressions):
        if key.is_int:
            positions.append(int(key.name) - 1)
        elif key.key == "column" and not key.table and key.name.lower() in names:
            positions.append(names.index(key.name.lower()) - len(names) * tree.is_star)
        elif tree.key == "select":
            added.append(key.copy())
        else:
            return []
    ranks: list[list[Row]] = []
    with suppress(SqlError):
        keyed = database.query(tree.select(*added).limit(count + MAX_TIES).sql("sqlite"), limits)
        pairs = [
            (row[: len(row) - len(added)], row[len(row) - len(added) :]) for row in canonicalize_rows(keyed)
        ]
        for _, group in groupby(pairs, lambda pair: (pair[1], [pair[0][index] for index in positions])):
            if count > 0:
                ranks.append([row for row, _ in group])
                count -= len(ranks[-1])
    return ranks


def _is_arbitrary(database: Database, gold: str, limits: SqlLimits) -> bool:
    """Return whether a result depends on ties at a subquery's LIMIT, or on the row that stands for a group."""
    from sqlglot import exp

    rows = database.query(gold, limits)
    results = []
    if not _parse_shared(gold).find(exp.Limit):
        results.append(database.query_reversed(gold, limits))
    for direction in ("ASC", "DESC"):
        tree = _parse_shared(gold).copy()
        for select in list(tree.find_all(exp.Select)):
            if select is not tree and select.args.get("limit"):
                select.order_by(f"1 {direction}", dialect="sqlite", copy=False)
                results.append(database.query(tree.sql("sqlite"), limits))
    return any(Counter(canonicalize_rows(other)) != Counter(canonicalize_rows(rows)) for other in results)


def _lower_counts(gold: str, query: str) -> tuple[str, str]:
    """Lower both queries' bounds on counts by the same amount, and their LIMITs too, so that few rows reach them."""
    from sqlglot import exp

    def bounds_count(node: Any) -> bool:
        return isinstance(node, exp.Predicate) and isinstance(node.this, exp.Count)

    trees = [_parse_shared(text).copy() for text in (gold, query)]
    for is_bound in (bounds_count, lambda node: isinstance(node, exp.Limit)):
        first, second = (
            [one for one in tree.find_all(exp.Literal) if one.is_int and is_bound(one.parent)]
            for tree in trees
        )
        if (
            first
            and len(first) == len(second)
            and (excess := min(int(one.name) for one in first + second) - 2) > 0
        ):
            for literal in first + second:
                literal.set("this", str(int(literal.name) - excess))
            gold, query = (tree.sql("sqlite") for tree in trees)
    return gold, query
