"""Further forms of `grammar=business`: periods, missing values, two columns, price times quantity, and self-joins."""

from __future__ import annotations

import re
from collections.abc import Callable
from functools import partial

from symphony_fl.sources.databases.grammar.analytics import ANALYTICAL_FORMS
from symphony_fl.sources.databases.grammar.requests import (
    FORMS,
    Forms,
    Pair,
    draw_measures,
    is_category,
    take_outputs,
    write_order,
    write_question,
    write_select,
)
from symphony_fl.sources.databases.grammar.subjects import ORDERED, Condition, Subject, is_name
from symphony_fl.sources.databases.grammar.wording import MONTHS
from symphony_fl.sources.databases.names import quote_cell, quote_name, spell_name
from symphony_fl.sources.databases.shapes import NoQuery, choose
from symphony_fl.sources.databases.tables import Column

_PERIODS = {"month": "%Y-%m", "year": "%Y"}
_PRICE = re.compile(r"^(?!.*(total|extended)).*(price|cost)")
_QUANTITY = re.compile(r"quantity|qty|\bunits\b")
_SOLD = re.compile(r"(quantity|qty|units|sold|ordered)$(?<!stock quantity)")
_OTHER_ROW = "t2"  # short, so that the search allows it before its declaration

# Probabilities
_P_FAR_DATE = 0.3
_P_FAR_GROUP_KEY = 0.8
_P_TOP_GROUP = 0.35


def _take_date(subject: Subject) -> Column:
    return subject.take(lambda one: one.kind == "date", _P_FAR_DATE)


def _draw_period(subject: Subject) -> Condition:
    """Draw a month of a year, a year, or a month of any year."""
    column = _take_date(subject)
    year, month, _ = str(subject.get_cell(column)).split("-")
    if not 1 <= int(month) <= len(MONTHS):  # MySQL writes 0000-00-00
        raise NoQuery
    name = MONTHS[int(month) - 1].title()
    both = ("%Y-%m", f"{year}-{month}", f"{name} {year}")
    form, value, words = choose(subject.rng, [both, both, ("%Y", year, year), ("%m", month, name)])
    sql = f"strftime('{form}', {subject.refer(column)}) = '{value}'"
    return Condition(sql, subject.phrase_range(column, "PERIOD", words))


def _draw_missing(subject: Subject) -> Condition:
    """Draw a test for NULL, as in `not shipped yet`."""
    column = subject.take(lambda one: None in one.cells)
    test = choose(subject.rng, ["IS NULL", "IS NULL", "IS NOT NULL"])
    event = re.search(r"\w{3,}ed\b", spell_name(column.name))
    if event and column.kind == "date":
        words = subject.wording.fill(f"event {test}", c=subject.name(column), verb=event[0])
    else:
        words = subject.wording.fill(test, c=subject.name(column))
    return Condition(f"{subject.refer(column)} {test}", words)


def _draw_two_columns(subject: Subject) -> Condition:
    """Draw a comparison of two numbers or dates of a row."""
    first = subject.take(lambda one: one.kind in ORDERED)
    second = subject.take(lambda one: one.kind == first.kind)
    operator = choose(subject.rng, "<>")
    rule = operator if first.kind == "number" else f"time {operator}"
    bound = subject.wording.fill(rule, v=subject.wording.fill("own", c=subject.name(second)))
    words = subject.wording.fill("two columns", c=subject.name(first), r=bound)
    names = [subject.refer(first), subject.refer(second)]
    if first.has_times != second.has_times:
        names = [f"date({name})" for name in names]
    return Condition(f" {operator} ".join(names), words)


def _join_self(subject: Subject) -> str:
    """Join the row that a row refers to in its own table, and return a noun for it, such as `manager`."""
    link = choose(subject.rng, [one for one in subject.schema.self_links if one.child == subject.table])
    table = quote_name(subject.table)
    pairs = zip(map(quote_name, link.columns), map(quote_name, link.targets), strict=True)
    condition = " AND ".join(f"{table}.{own} = {_OTHER_ROW}.{target}" for own, target in pairs)
    subject.joins[subject.table] = f" JOIN {table} AS {_OTHER_ROW} ON {condition}"
    role = spell_name(link.columns[0]).removesuffix(" id")
    return "manager" if role == "reports to" else role


def _draw_parent(subject: Subject) -> Condition:
    """Draw the name of the row that a row refers to in its own table."""
    role = _join_self(subject)
    name = choose(subject.rng, list(filter(is_name, subject.schema.tables[subject.table].columns)))
    cell = subject.get_cell(name)
    rule = "manager" if role == "manager" else "parent"
    words = subject.wording.fill(rule, role=role, v=subject.wording.spell(cell))
    return Condition(f"{_OTHER_ROW}.{quote_name(name.name)} = {quote_cell(cell)}", words)


def _look_up_parent(subject: Subject) -> Pair:
    """Draw a column of the row that a named row refers to in its own table."""
    role = _join_self(subject)
    name = subject.take(is_name)
    subject.conditions.append(subject.equate(name))
    output = choose(subject.rng, [name, *take_outputs(subject, far=0.0, counts=(1,))])
    value = subject.wording.spell(subject.get_cell(name))
    rule = "parent name" if output == name else "parent column"
    question = write_question(subject, rule, [output], role=role, v=value)
    return question, write_select(subject, [], f"{_OTHER_ROW}.{quote_name(output.name)}")


def _list(draw: Callable[[Subject], Condition], subject: Subject) -> Pair:
    subject.conditions.append(draw(subject))
    columns = take_outputs(subject, far=0.0)
    return write_question(subject, "list some", columns), write_select(subject, columns)


def _count(draw: Callable[[Subject], Condition], subject: Subject) -> Pair:
    subject.conditions.append(draw(subject))
    return write_question(subject, "count some"), write_select(subject, [], "COUNT(*)")


def _draw_measure(subject: Subject) -> Pair:
    words, (sql,) = draw_measures(subject, counts=(1,))
    return words, sql


def _draw_revenue(subject: Subject) -> Pair:
    """Draw the sum of price times quantity, as words and as SQL. A row's own price precedes a product's."""

    def is_named(pattern: re.Pattern[str], column: Column) -> bool:
        return column.kind == "number" and bool(pattern.search(spell_name(column.name)))

    quantity = subject.take(partial(is_named, _QUANTITY))
    has_price = any(is_named(_PRICE, one) for one in subject.schema.tables[subject.table].columns)
    price = subject.take(partial(is_named, _PRICE), far=float(not has_price))
    is_sale = "price" in spell_name(price.name) and _SOLD.search(spell_name(quantity.name))
    rule = "revenue" if is_sale else "product"
    words = subject.wording.fill(rule, p=subject.name(price), q=subject.name(quantity))
    return words, f"SUM({subject.refer(price)} * {subject.refer(quantity)})"


def _aggregate_period(draw: Callable[[Subject], Pair], subject: Subject) -> Pair:
    words, measure = draw(subject)
    subject.conditions.append(_draw_period(subject))
    return write_question(subject, "aggregate", a=words), write_select(subject, [], measure)


def _sum_revenue(subject: Subject) -> Pair:
    words, measure = _draw_revenue(subject)
    subject.restrict(0, 1, 1)
    rule = "aggregate" if subject.conditions else "overall"
    return write_question(subject, rule, a=words), write_select(subject, [], measure)


def _draw_count(subject: Subject) -> Pair:
    return f"number of {subject.describe()}", "COUNT(*)"


def _group(subject: Subject, key: Pair, measure: Pair) -> Pair:
    """Draw a measure for each value of a key, or the value with the highest. Both are given as words and SQL."""
    name, key_sql = key
    words, measure_sql = measure
    if subject.wording.flip(_P_TOP_GROUP):
        query = f"{write_select(subject, [], key_sql)} GROUP BY 1{write_order(measure_sql, 'DESC', limit=1)}"
        return subject.wording.fill(
            "top name", x=name, best=f"the {subject.wording.fill('DESC')} {words}"
        ), query
    query = f"{write_select(subject, [], key_sql, measure_sql)} GROUP BY 1"
    return subject.wording.fill("measure each", a=words, g=name), query


def _group_by_period(draw: Callable[[Subject], Pair], subject: Subject) -> Pair:
    """Draw a measure per month or year. The question names the date unless it is its table's first."""
    measure = draw(subject)
    column = _take_date(subject)
    name, form = choose(subject.rng, list(_PERIODS.items()))
    columns = subject.schema.tables[subject.table].columns + subject.schema.tables[column.table].columns
    if column != next(one for one in columns if one.kind == "date"):
        name += f" of the {subject.name(column)}"
    return _group(subject, (name, f"strftime('{form}', {subject.refer(column)})"), measure)


def _group_revenue(subject: Subject) -> Pair:
    measure = _draw_revenue(subject)
    key = subject.take(lambda one: is_name(one) or is_category(one), _P_FAR_GROUP_KEY)
    return _group(subject, (subject.name(key), subject.refer(key)), measure)


_ADDED: Forms = {
    "filters": {partial(_list, _draw_period): 2, partial(_list, _draw_missing): 2},
    "comparison": {partial(_list, _draw_two_columns): 1, partial(_count, _draw_two_columns): 0.5},
    "count": {partial(_count, _draw_period): 4, partial(_count, _draw_missing): 2},
    "aggregate": {
        partial(_aggregate_period, _draw_measure): 2,
        partial(_aggregate_period, _draw_revenue): 4,
        _sum_revenue: 4,
    },
    "group": {
        partial(_group_by_period, _draw_count): 2,
        partial(_group_by_period, _draw_measure): 1,
        partial(_group_by_period, _draw_revenue): 3,
        _group_revenue: 5,
    },
    "join": {partial(_list, _draw_parent): 6, partial(_count, _draw_parent): 3, _look_up_parent: 3},
}
BUSINESS_FORMS: Forms = {
    shape: forms | _ADDED.get(shape, {}) | ANALYTICAL_FORMS.get(shape, {}) for shape, forms in FORMS.items()
}
"""All forms of each shape. Few tables allow the added ones, so those are rarer than their weights suggest."""
