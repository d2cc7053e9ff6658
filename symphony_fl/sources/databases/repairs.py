"""Further candidates for a vote: a model's query with one small correction that the schema or the question suggests."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

from sqlglot import exp

from symphony_fl.learning.executors.sql import parse
from symphony_fl.sources.databases.mismatches import Question
from symphony_fl.sources.databases.names import contains_words, quote_cell, quote_name, split_words
from symphony_fl.sources.databases.resolver import resolve_query
from symphony_fl.sources.databases.syntax import convert_quoted_texts, identify, write_short


def list_repairs(question: Question, query: str) -> list[str]:
    """Return the corrections of a query in the short form; none of a nested one. Raises SqlError if it is malformed."""
    tree = convert_quoted_texts(question.schema, parse(query))
    if (
        len(list(tree.find_all(exp.Select))) != 1
        or not isinstance(tree, exp.Select)
        or not tree.find(exp.From)
    ):
        return []
    trees = [*_add_values(question, tree), *_change_table(question, tree), *_match_parts(question, tree)]
    trees += _look_up_names(question, tree)
    groups = [one for one in (tree.args.get("group") or exp.Group()).expressions if one not in tree.selects]
    if groups and all(one.find(exp.AggFunc) for one in tree.selects):
        trees.append(tree.select(*groups, *tree.selects, append=False))
    if question.has_cue("distinct|different|unique") and not tree.find(exp.AggFunc):
        trees.append(tree.distinct())
    return list(map(write_short, trees))


def _add_values(question: Question, tree: Any) -> Iterator[Any]:
    """Filter by a text cell that the question names and the query lacks."""
    used = [split_words(node.name) for node in tree.find_all(exp.Literal)]
    for column, cell in question.cells:
        if not any(contains_words(literal, split_words(cell)) for literal in used):
            yield tree.where(f"{quote_name(column.name)} = {quote_cell(cell)}", dialect="sqlite")


def _look_up_names(question: Question, tree: Any) -> Iterator[Any]:
    """Compare a row's name with the column that holds it, instead of with a key that refers to the row."""
    for index, equality in enumerate(tree.find_all(exp.EQ)):
        for column in question.find_named_rows(equality):
            changed = tree.copy()
            list(changed.find_all(exp.EQ))[index].set("this", exp.column(identify(column.name)))
            yield changed


def _change_table(question: Question, tree: Any) -> Iterator[Any]:
    """Start from another table that the question names, unless a name would then mean a third table's column."""
    if tree.find(exp.Join, exp.TableAlias):
        return
    meant = resolve_query(question.schema, write_short(tree)).columns
    for name in question.tables:
        changed = tree.from_(quote_name(name), dialect="sqlite")
        columns = resolve_query(question.schema, write_short(changed)).columns
        if all(column in meant or column.table == name for column in columns):
            yield changed


def _match_parts(question: Question, tree: Any) -> Iterator[Any]:
    """Look for a text within cells if it is not a whole one, and the question speaks of a part."""
    whole = {split_words(cell) for _, cell in question.cells}
    if question.has_cue(r"contain\w*|includ\w*|substring|letters?|word|phrase"):
        for node in list((changed := tree.copy()).find_all(exp.EQ)):
            if node.expression.is_string and split_words(node.expression.name) not in whole:
                node.replace(node.this.like(f"%{node.expression.name}%"))
        yield changed
