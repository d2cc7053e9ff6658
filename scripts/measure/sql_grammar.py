"""Measure the share of people's queries that the grammar can write: python -m scripts.measure.sql_grammar FILE.

FILE holds JSON lines with `sql` and `database`. A query is covered if sampling gives one with the same outline: its
outputs, conditions, grouping, order, subqueries and set operations, without names, values and joins.
"""

import json
import sys
from collections import Counter
from contextlib import suppress
from pathlib import Path
from typing import Any

import numpy as np
from sqlglot import exp, parse_one

from symphony_fl.sources.databases.grammar.requests import FORMS, compose_request
from symphony_fl.sources.databases.schema import load_schema
from symphony_fl.sources.databases.shapes import NoQuery, choose

DRAWS = 100_000


def outline(node: Any) -> str:
    """Return a query's structure. `key IN (SELECT ...)` counts as EXISTS, and aggregates besides COUNT as one."""
    if isinstance(node, exp.Column | exp.Literal | exp.Neg):
        return "x"
    if isinstance(node, exp.Paren | exp.Subquery | exp.Alias | exp.Ordered):
        return outline(node.this)
    if isinstance(node, exp.Join | exp.From):
        return "derived" if node.find(exp.Select) else ""
    if isinstance(node, exp.In | exp.Exists) and (inner := node.find(exp.Select)):
        return f"exists({outline(inner.select('x', append=False).distinct(distinct=False))})"
    kinds = {"sum": "avg", "min": "avg", "max": "avg", "lt": "gt", "lte": "gte"}
    parts = sorted(filter(None, map(outline, node.iter_expressions())))
    return f"{kinds.get(node.key, node.key)}({' '.join(parts)})"


def main() -> None:
    file, rng, queries = Path(sys.argv[1]), np.random.default_rng(0), set()
    rows = [json.loads(line) for line in file.read_text(encoding="utf-8").splitlines()]
    schemas = [load_schema(str(file.parent / name)) for name in sorted({row["database"] for row in rows})]
    for draw in range(DRAWS):
        schema = choose(rng, schemas)
        with suppress(NoQuery):
            table = choose(rng, [name for name, one in schema.tables.items() if one.size])
            queries.add(compose_request(schema, table, choose(rng, list(FORMS)), rng)[1])
        if not draw % 20_000:
            print(f"{draw:,} of {DRAWS:,} draws", file=sys.stderr)
    known = {outline(parse_one(query, read="sqlite")) for query in queries}
    missing = Counter(
        row["sql"] for row in rows if outline(parse_one(row["sql"], read="sqlite")) not in known
    )
    print(*(f"{count} {' '.join(query.split())}" for query, count in missing.items()), sep="\n")
    print(f"covered: {len(rows) - missing.total()} of {len(rows)}")


if __name__ == "__main__":
    main()
