"""Small operations on sqlglot's trees."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Any

from sqlglot import exp

from symphony_fl.sources.databases.names import quote_name
from symphony_fl.sources.databases.routes import Step
from symphony_fl.sources.databases.schema import Schema


def identify(name: str) -> exp.Identifier:
    """Return a name as an identifier, quoted only if SQLite needs that."""
    return exp.Identifier(this=name, quoted=quote_name(name) != name)


def list_own(select: Any, *kinds: type) -> list[Any]:
    """Return the nodes of these kinds outside subqueries, in the order of the text."""
    nodes = [node for node in select.find_all(*kinds, bfs=False) if node.parent_select is select]
    return sorted(nodes, key=lambda node: not isinstance(node, exp.From))


def list_conjuncts(condition: Any) -> list[Any]:
    """Return the parts of an AND; none for a missing condition, which sqlglot may give as TRUE."""
    if condition is None or condition == exp.true():
        return []
    condition = condition.unnest()
    return list(condition.flatten()) if isinstance(condition, exp.And) else [condition]


def list_keys(step: Step, near: str, far: str) -> tuple[list[Any], list[Any]]:
    """Return the columns that a step compares: those of the source `near`, and those of the source `far`."""

    def qualify(names: Sequence[str], alias: str) -> list[Any]:
        return [exp.column(identify(name), identify(alias)) for name in names]

    if step.is_up:
        return qualify(step.link.columns, near), qualify(step.link.targets, far)
    return qualify(step.link.targets, near), qualify(step.link.columns, far)


def equate(step: Step, near: str, far: str) -> Any:
    """Return a step's join condition, with the child on the left."""
    children, parents = list_keys(step, near, far)
    if not step.is_up:
        children, parents = parents, children
    return exp.and_(*(child.eq(parent) for child, parent in zip(children, parents, strict=True)))


def build_membership(keys: Sequence[Any], outputs: Sequence[Any], rows: Any) -> Any:
    """Return `keys IN (SELECT outputs ...)` over the rows of a SELECT."""
    left = keys[0] if len(keys) == 1 else exp.Tuple(expressions=list(keys))
    return left.isin(query=rows.select(*outputs, append=False))


def convert_quoted_texts(schema: Schema, tree: Any) -> Any:
    """Turn a compared `"France"` that names no column into a literal, as SQLite does. Changes and returns the tree."""
    tables = filter(None, (schema.find_table(node.name) for node in tree.find_all(exp.Table)))
    names = {column.name.lower() for table in tables for column in table.columns}
    names |= {node.alias.lower() for node in tree.find_all(exp.Alias)}
    for node in list(tree.find_all(exp.Column)):
        is_compared = isinstance(node.parent, exp.Predicate) and node.arg_key != "this"
        if is_compared and node.this.args.get("quoted") and not node.table and node.name.lower() not in names:
            node.replace(exp.Literal.string(node.name))
    return tree


def write_short(tree: Any) -> str:
    """Return a query as the model is trained to write it, without the conditions of obvious joins."""
    tree = tree.copy()
    for join in tree.find_all(exp.Join):
        if join.meta.get("is_obvious") or not list_conjuncts(join.args.get("on")):
            join.set("on", None)
            if not join.kind:
                join.set("kind", " ")  # or else sqlglot writes a comma
    return re.sub(r"""('[^']*'|"[^"]*")| +(?= JOIN)""", r"\1", tree.sql("sqlite"))
