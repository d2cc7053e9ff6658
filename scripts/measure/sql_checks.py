"""The SQL reward on mutated queries, and the tables that prompts show. No model runs.

QUESTIONS is JSON Lines with `question`, `sql` and `database`, a relative path.
"""

from __future__ import annotations

import argparse
import json
import random
import time
from collections import defaultdict
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

from scipy.stats import binomtest
from sqlglot import exp

from symphony_fl.learning.executors.sql import parse
from symphony_fl.learning.executors.sql_guard import SqlError
from symphony_fl.sources.databases.linking import describe_tables
from symphony_fl.sources.databases.names import quote_name
from symphony_fl.sources.databases.reading import Reading
from symphony_fl.sources.databases.schema import Schema, load_schema
from symphony_fl.sources.databases.scoring import Expected, has_expected_result, list_tables, score_query

SWAPS: dict[str, dict[Any, Any]] = {
    "boundary": {exp.GT: exp.GTE, exp.GTE: exp.GT, exp.LT: exp.LTE, exp.LTE: exp.LT},
    "operator": {exp.GT: exp.LT, exp.LT: exp.GT, exp.EQ: exp.NEQ, exp.NEQ: exp.EQ, exp.Like: exp.EQ},
    "connective": {exp.And: exp.Or, exp.Or: exp.And},
    "aggregate": {exp.Min: exp.Max, exp.Max: exp.Min, exp.Sum: exp.Avg, exp.Avg: exp.Min},
    "set operation": {exp.Union: exp.Intersect, exp.Intersect: exp.Union, exp.Except: exp.Intersect},
}


def mutate(node: Any, schema: Schema, rng: random.Random) -> Iterator[tuple[str, Any]]:
    """Yield the kind and the replacement of each mutation of a node. Some leave the meaning as it is."""
    for kind, swaps in SWAPS.items():
        if type(node) in swaps:
            yield kind, swaps[type(node)](**node.copy().args)
    if isinstance(node, exp.Where | exp.Having | exp.Order | exp.Limit | exp.Group):
        yield f"no {node.key}", None
    if isinstance(node, exp.And | exp.Or | exp.Not | exp.SetOperation):
        yield "no operand", node.this.copy()
    if isinstance(node, exp.Distinct):
        yield "no distinct", next(iter(node.copy().expressions), None)
    if isinstance(node, exp.Ordered):
        is_down = bool(node.args.get("desc"))
        yield "direction", exp.Ordered(this=node.this.copy(), desc=not is_down, nulls_first=is_down)
    if isinstance(node, exp.Literal) and node.is_int:
        yield "number", exp.Literal.number(int(node.name) + 1)
    if isinstance(node, exp.Column) and rng.random() < 0.3:
        other = rng.choice(rng.choice(list_tables(schema, node.root())).columns).name
        if other.lower() != node.name.lower():
            yield "column", exp.column(other, node.table or None)


def check_reward(tasks: list[Expected], seed: int) -> Iterator[tuple[str, bool]]:
    """Yield whether each mutation that runs is paid, and print those that are."""
    rng = random.Random(seed)
    for task in {(task.schema, task.sql): task for task in tasks}.values():
        tree = parse(task.sql)
        for index, node in enumerate(tree.walk()):
            for kind, replacement in mutate(node, task.schema, rng):
                list((mutant := tree.copy()).walk())[index].replace(replacement)
                sql = (mutant if index else replacement).sql("sqlite")
                with suppress(SqlError):
                    yield "all mutations, on the real data alone", has_expected_result(task, sql)
                    if is_paid := bool(score_query(task, sql)):
                        print(f"paid ({kind}): {tree.sql('sqlite')}\n    {sql}")
                    yield from ((kind, is_paid), ("all mutations", is_paid))
        has_positions = any(
            isinstance(one.parent, exp.Ordered | exp.Group) for one in tree.find_all(exp.Literal)
        )
        if isinstance(tree, exp.Select) and len(tree.selects) > 1 and not has_positions:
            swapped = tree.select(*(one.copy() for one in reversed(tree.selects)), append=False)
            yield "right: swapped columns", bool(score_query(task, swapped.sql("sqlite")))
        if tree.args.get("order"):
            yield "right: other ties", bool(score_query(task, tree.order_by("1 DESC").sql("sqlite")))


def check_prompts(tasks: list[Expected]) -> Iterator[tuple[str, bool]]:
    """Yield whether each question's prompt holds all tables of its query, in both formats."""
    for task in tasks:
        needed = {table.name for table in list_tables(task.schema, parse(task.sql))}
        for linking in ("auto", "words"):
            text = f"; {describe_tables(load_schema(task.schema.source, Reading(linking)), task.question)}"
            shown = {name for name in task.schema.tables if f"; {quote_name(name)}(" in text}
            yield linking, needed <= shown
            if len(shown) < len(task.schema.tables):
                yield f"{linking}, where tables are left out", needed <= shown


def main() -> None:
    """Print each rate with its 95% interval."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("check", choices=["reward", "prompts"])
    parser.add_argument("questions", type=Path)
    parser.add_argument("--seed", type=int, default=0)
    options = parser.parse_args()
    tasks = [
        Expected(load_schema(options.questions.parent / row["database"]), row["question"], row["sql"])
        for row in map(json.loads, options.questions.read_text(encoding="utf-8").splitlines())
    ]
    outcomes, start = defaultdict(list), time.monotonic()
    for name, outcome in (
        check_reward(tasks, options.seed) if options.check == "reward" else check_prompts(tasks)
    ):
        outcomes[name].append(outcome)
    for name, values in sorted(outcomes.items()):
        low, high = binomtest(sum(values), len(values)).proportion_ci(method="wilson")
        print(
            f"{name}: {sum(values)} of {len(values)}, {sum(values) / len(values):.3f} ({low:.3f} to {high:.3f})"
        )
    print(f"{time.monotonic() - start:.1f} s")


if __name__ == "__main__":
    main()
