"""Conditions on related rows that a plain join would get wrong."""

from __future__ import annotations

from itertools import combinations
from typing import Any

from sqlglot import exp

from symphony_fl.sources.databases.joins import Joins
from symphony_fl.sources.databases.names import is_label_column
from symphony_fl.sources.databases.syntax import build_membership, list_conjuncts, list_keys, list_own


def count_rows_once(joins: Joins) -> None:
    """Move an implied join into a subquery, if it only filters and would repeat the rows of a count, sum or average."""
    select = joins.select
    totals = list_own(select, exp.Count, exp.Sum, exp.Avg)
    if all(one.find(exp.Distinct) for one in totals) or _groups_single_rows(joins):
        return
    branches: dict[str, list[str]] = {}  # by the source at which rows start to repeat
    for alias, (near, step) in joins.implied.items():
        if branch := next((one for one in branches.values() if near in one), None):
            branch.append(alias)
        elif not step.is_up:
            branches[alias] = [alias]
    for root, branch in branches.items():
        moved = [join for join in select.args["joins"] if join.this.alias_or_name in branch]
        uses = [one.find_ancestor(exp.Where, exp.Join, exp.Select) for one in _list_uses(select, branch)]
        where = select.args.get("where")
        if not where or not all(use is where or use in moved for use in uses):
            continue
        select.set("joins", [join for join in select.args["joins"] if join not in moved])
        rows = exp.Select(joins=moved[1:]).from_(moved[0].this)
        near, step = joins.implied[root]
        membership = build_membership(*list_keys(step, near, root), rows)
        where.set("this", _move_condition(where.this, branch, membership))


def _groups_single_rows(joins: Joins) -> bool:
    """Return whether each group is one row of the first table, so that a count must mean its related rows."""
    alias, name = next(iter(joins.aliases.items()))
    for node in _list_uses(joins.select.args.get("group") or exp.Group(), [alias]):
        column = joins.schema.tables[name].find_column(node.name)
        is_identity = column and (column.kind == "key" or is_label_column(name, column.name))
        if column and is_identity and len(set(column.cells)) == len(column.cells):
            return True
    return False


def _list_uses(node: Any, aliases: list[str]) -> list[Any]:
    return [one for one in node.find_all(exp.Column) if one.meta.get("source", one.table) in aliases]


def _move_condition(condition: Any, branch: list[str], membership: Any) -> Any:
    """Return a condition whose parts about the sources in `branch` filter the subquery of `membership`."""
    if isinstance(condition.unnest(), exp.Or):
        return exp.or_(*(_move_condition(one, branch, membership) for one in condition.unnest().flatten()))
    parts = list_conjuncts(condition)
    related = [part for part in parts if _list_uses(part, branch)]
    if not related:
        return condition
    others = [part for part in parts if not _list_uses(part, branch)]
    if len(related) == 1 and others:
        return exp.and_(*others, _move_condition(related[0], branch, membership))
    for group in _separate(related):
        test = membership.copy()
        test.find(exp.Select).where(*group, copy=False)
        others.append(test)
    return exp.and_(*others)


def split_contradiction(tree: Any) -> Any:
    """Return an INTERSECT for a listing with two conditions that no single row meets, or else the query itself."""
    where = tree.args.get("where")
    if not where or not isinstance(where.this, exp.And) or tree.find(exp.AggFunc, exp.Order, exp.Limit):
        return tree
    halves = [tree.where(*parts, append=False) for parts in _separate(list_conjuncts(where.this))]
    return exp.intersect(*halves) if len(halves) > 1 else tree


def _separate(parts: list[Any]) -> list[list[Any]]:
    """Return conditions as one group, or as two that each have one of two contradictory conditions."""
    for first, second in combinations(parts, 2):
        if _excludes(first, second) or _excludes(second, first):
            return [[part for part in parts if part is not dropped] for dropped in (second, first)]
    return [parts]


def _excludes(first: Any, second: Any) -> bool:
    """Return whether conditions have the form `x = a` and `x = b`, or `x < a` and `x > b` with a at most b."""
    one = first.expression
    other = second.expression
    if first.this != second.this or not (isinstance(one, exp.Literal) and isinstance(other, exp.Literal)):
        return False
    if isinstance(first, exp.LT) and isinstance(second, exp.GT) and one.is_number and other.is_number:
        return float(one.name) <= float(other.name)
    return isinstance(first, exp.EQ) and isinstance(second, exp.EQ) and one != other
