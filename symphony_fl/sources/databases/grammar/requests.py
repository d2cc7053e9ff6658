"""The forms of a request. Each takes a subject, and returns a question and its query, or raises NoQuery."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

import numpy as np

from symphony_fl.sources.databases.grammar.subjects import ORDERED, Subject, is_name
from symphony_fl.sources.databases.grammar.wording import Wording, find_entry, join_words, pluralize
from symphony_fl.sources.databases.names import is_label_column, quote_name
from symphony_fl.sources.databases.schema import Column, Schema
from symphony_fl.sources.databases.shapes import NoQuery, choose

Pair = tuple[str, str]


def _take_outputs(
    subject: Subject, far: float = 0.15, counts: Sequence[int] = (1, 1, 1, 1, 2, 2, 2, 3)
) -> list[Column]:
    """Draw the result's columns. They may repeat those of the conditions, but rarely do."""
    if subject.wording.flip(0.2):
        subject.used = [column for column in subject.used if column.kind in ORDERED]
    return [subject.take(lambda one: one.kind != "other", far) for _ in range(choose(subject.rng, counts))]


def _select(subject: Subject, columns: Sequence[Column], *extra: str, distinct: bool = False) -> str:
    outputs = ", ".join([*map(subject.refer, columns), *extra])
    return f"SELECT {'DISTINCT ' * distinct}{outputs} {subject.to_sql()}"


def _ask(subject: Subject, rule: str, columns: Sequence[Column] = (), **slots: str) -> str:
    names = list(map(subject.name, columns))
    words = {"c": join_words(names), "cs": join_words(list(map(pluralize, names)))}
    return subject.wording.fill(rule, **subject.list_slots() | words | slots)


def _is_label(subject: Subject, columns: Sequence[Column]) -> bool:
    """Return whether the outputs are only the subject's name, and this question leaves that implicit."""
    first = columns[0]
    is_label = len(columns) == 1 and first.table == subject.table and is_label_column(first.table, first.name)
    return is_label and subject.wording.flip(0.4)


def _is_category(column: Column) -> bool:
    """Return whether values repeat. In a small table, any text but a name may."""
    distinct, rows = len(set(column.cells)), len(column.cells)
    if column.kind == "text":
        return distinct < 0.9 * rows or (rows < 20 and not is_name(column))
    return (
        column.kind in ("year", "key", "number")
        and distinct < (0.3 if column.kind == "number" else 0.9) * rows
    )


def _list(subject: Subject, counts: Sequence[int] = (0,), condition: str = "") -> Pair:
    subject.may_repeat = not condition or condition == "compare"
    if condition:
        subject.conditions.append(getattr(subject, condition)())
    subject.restrict(*counts)
    if subject.wording.flip(0.03) and all(column.table == subject.table for column in subject.used):
        return _ask(subject, "list everything"), _select(subject, [], "*")
    columns = (
        _take_outputs(subject) if subject.conditions else _take_outputs(subject, 0.25, (1, 2, 2, 2, 3, 4))
    )
    distinct = subject.wording.flip(0.2 if len(columns) == 1 else 0.03)
    rule = "list names" if _is_label(subject, columns) else "list some" if subject.conditions else "list all"
    return _ask(subject, "list distinct" if distinct else rule, columns), _select(
        subject, columns, distinct=distinct
    )


def _look_up(subject: Subject) -> Pair:
    subject.may_repeat = True
    subject.conditions.append(subject.equate(name := subject.take(is_name)))
    columns, value = _take_outputs(subject, 0.3), subject.wording.spell(subject.get_cell(name))
    return _ask(subject, "list value", columns, v=value), _select(subject, columns)


def _count(subject: Subject) -> Pair:
    if subject.wording.flip(0.2):
        column = subject.restrict(0, 0, 0, 1).take(_is_category)
        question = _ask(subject, "count distinct" if subject.conditions else "count kinds", [column])
        return question, _select(subject, [], f"COUNT(DISTINCT {subject.refer(column)})")
    if (
        subject.wording.flip(0.12)
        and (name := subject.take(is_name, 1.0)).table != subject.table
        and not subject.roles
    ):
        subject.conditions.append(subject.equate(name))
        value, owner = subject.wording.spell(subject.get_cell(name)), subject.wording.name_table(name.table)
        return _ask(subject, "count value", v=value, owner=owner), _select(subject, [], "COUNT(*)")
    subject = Subject(subject.wording, subject.table)
    if subject.wording.flip(0.12):
        subject.conditions.append(
            choose(subject.rng, [subject.relate, subject.relate, subject.compare_rows])()
        )
    else:
        subject.restrict(0, 0, 1, 1, 1, 1, 2)
    return _ask(subject, "count some" if subject.conditions else "count"), _select(subject, [], "COUNT(*)")


def _draw_measures(subject: Subject, counts: Sequence[int], table: str = "") -> tuple[str, list[str]]:
    """Draw aggregates of one column or of several, as words and as SQL."""
    take = partial(subject.take, lambda one: one.kind == "number", table=table)
    column, count, fill = take(), choose(subject.rng, counts), subject.wording.fill
    functions = subject.rng.choice(
        ["AVG", "MAX", "SUM", "MIN"], count, False, [0.4, 0.25, 0.2, 0.15]
    ).tolist()
    columns = [column, take()] if count == 2 and subject.wording.flip(0.35) else [column] * count
    pairs = list(zip(functions, columns, strict=True))
    words = f"{join_words(list(map(fill, functions)))} {subject.name(column)}"
    if len(set(columns)) > 1:
        words = join_words([f"{fill(function)} {subject.name(one)}" for function, one in pairs])
    return words, [f"{function}({subject.refer(one)})" for function, one in pairs]


def _aggregate(subject: Subject) -> Pair:
    words, outputs = _draw_measures(subject, (1, 1, 1, 1, 2, 2, 3))
    return _ask(subject.restrict(0, 0, 1, 1, 1, 2), "aggregate", a=words), _select(subject, [], *outputs)


def _order(key: str, direction: str, limit: int = 0) -> str:
    return f" ORDER BY {key}{' DESC' * (direction == 'DESC')}{f' LIMIT {limit}' * bool(limit)}"


def _sort(subject: Subject) -> Pair:
    wording, direction = subject.wording, choose(subject.rng, ["ASC", "DESC"])
    columns = _take_outputs(subject.restrict(0, 0, 0, 0, 1))
    key = (
        choose(subject.rng, columns)
        if wording.flip(0.35)
        else subject.take(lambda one: one.kind in ORDERED, 0.15)
    )
    rule = "alphabet" if [key] == columns and key.kind == "text" else "sort"
    words = wording.fill(f"{rule} {direction}", o=subject.name(key))
    if (adjectives := find_entry("adjectives", key)) and wording.flip(0.4):
        first, last = map(wording.expand, adjectives[2:][:: 1 if direction == "DESC" else -1])
        words = f"{wording.fill('sorted')} from the {first} to the {last}"
    return f"{_ask(subject, 'list', columns)} {words}", _select(subject, columns) + _order(
        subject.refer(key), direction
    )


def _rank(subject: Subject) -> Pair:
    wording, subject.may_repeat = subject.wording, True
    key, direction = (
        subject.take(lambda one: one.kind in ORDERED, 0.2),
        choose(subject.rng, ["DESC", "DESC", "ASC"]),
    )
    subject.may_repeat, limit = False, choose(subject.rng, [1] * 14 + [2, 3, 3, 5, 10])
    columns, adjectives = _take_outputs(subject.restrict(0, 0, 0, 1)), find_entry("adjectives", key)
    best = (
        f"the {wording.fill(direction if key.kind == 'number' else f'time {direction}')} {subject.name(key)}"
    )
    rule = "top name" if _is_label(subject, columns) else "top"
    if limit > 1:
        rule = "top by" if direction == "DESC" and wording.flip(0.3) else "top few"
    elif adjectives and key.table == subject.table and wording.flip(0.6):
        rule, best = "top adjective", wording.expand(adjectives[2 + (direction == "ASC")])
    elif (
        key.kind != "number"
        and key.table == subject.table
        and not find_entry("verbs", key)
        and wording.flip(0.3)
    ):
        rule, best = "top adjective", wording.fill(f"time {direction}")
    question = _ask(subject, rule, columns, best=best, n=wording.spell(limit), o=subject.name(key))
    return question, _select(subject, columns) + _order(subject.refer(key), direction, limit)


def _limit_groups(subject: Subject, measure: str, words: str) -> Pair:
    """Draw a HAVING on a measure. `words` name it, or the rows that it counts."""
    operator, fill = choose(subject.rng, [">"] * 4 + [">="] * 4 + ["<", "<=", "="]), subject.wording.fill
    if measure == "COUNT(*)":
        bound = choose(subject.rng, [1, 1, 2, 2, 2, 3, 4, 5, 10]) + (
            operator in ("<", ">=") and subject.wording.flip(0.5)
        )
        value = subject.wording.spell(bound)
        relation = {">": f"more than {value}", "<": f"fewer than {value}"}.get(operator) or fill(
            operator, v=value
        )
        return f"{relation} {words}", f" HAVING {measure} {operator} {bound}"
    value = f"{float(f'{float(subject.get_cell(subject.used[-1]) or 0):.2g}'):.12g}"
    return f"a {words} {fill(operator, v=value)}", f" HAVING {measure} {operator} {value}"


def _group(subject: Subject, form: str) -> Pair:
    """Draw a measure per value of a column: for `each` value, the `top` one, or those `having` some bound."""
    wording, key = subject.wording, subject.take(_is_category, 0.15)
    name, rows = subject.name(key), subject.restrict(0, 0, 0, 0, 1).describe()
    slots, counts, group = (
        {"g": name, "gs": pluralize(name)},
        wording.flip(0.65),
        f" GROUP BY {subject.refer(key)}",
    )
    words, measures = (
        (rows, ["COUNT(*)"]) if counts else _draw_measures(subject, (1, 1, 2) if form == "each" else (1,))
    )
    among = "" if counts or not (subject.conditions or wording.flip(0.3)) else f" among {rows}"
    if form == "each":
        return _ask(subject, "group count" if counts else "group", (), a=words, **slots), _select(
            subject, [key], *measures
        ) + group
    if form == "having":
        bound, clause = _limit_groups(subject, measures[0], words)
        question = wording.fill("having", r=bound, **slots) + among
    else:
        direction = choose(subject.rng, ["DESC"] * 4 + ["ASC"])
        best = wording.fill(f"count {direction}") if counts else f"the {wording.fill(direction)}"
        question, clause = (
            wording.fill("top name", x=name, best=f"{best} {words}") + among,
            _order(measures[0], direction, 1),
        )
        if counts and wording.flip(0.45):
            question = wording.fill(
                "common", g=name, xs=rows, most="most" if direction == "DESC" else "least"
            )
    shown = measures * wording.flip(0.1)
    return question + wording.fill("with measure") * len(shown), _select(
        subject, [key], *shown
    ) + group + clause


def _group_related(subject: Subject, form: str) -> Pair:
    """Draw a measure of each row's related rows, in the forms of `_group`."""
    wording, table = subject.wording, choose(subject.rng, subject.list_related(to_many=True))
    subject.join(table)
    columns, counts = _take_outputs(subject.restrict(*[0] * 7, 1), 0.0), wording.flip(0.75)
    rows = pluralize(wording.name_table(table)) + (
        f" as {subject.roles[table]}" if table in subject.roles else ""
    )
    words, measures = (rows, ["COUNT(*)"]) if counts else _draw_measures(subject, (1,), table)
    link = choose(subject.rng, [one for one in subject.schema.links if one.parent == subject.table])
    group = f" GROUP BY {', '.join(map(quote_name, link.targets))}"
    if form == "each":
        question = _ask(subject, "group entity", columns, a=f"number of {rows}" if counts else words)
        if counts and _is_label(subject, columns):
            question = wording.fill("group count", xs=rows, g=subject.describe(False), gs=subject.describe())
        return question, _select(subject, columns, *measures) + group
    if form == "having":
        bound, clause = _limit_groups(subject, measures[0], words)
        rule = "having" if _is_label(subject, columns) else "having entity"
        question = _ask(subject, rule, columns, r=bound, gs=subject.describe())
    else:
        direction, limit = choose(subject.rng, ["DESC"] * 5 + ["ASC"]), choose(subject.rng, [1] * 12 + [3, 5])
        best = wording.fill(f"count {direction}") if counts else f"the {wording.fill(direction)}"
        rule = "top few" if limit > 1 else "top name" if _is_label(subject, columns) else "top"
        question = _ask(subject, rule, columns, best=f"{best} {words}", n=wording.spell(limit))
        clause = _order(measures[0], direction, limit)
    shown = measures * wording.flip(0.12)
    return question + wording.fill("with measure") * len(shown), _select(
        subject, columns, *shown
    ) + group + clause


def _intersect(subject: Subject) -> Pair:
    if subject.wording.flip(0.5):
        subject.conditions.append(
            subject.offer("AND", choose(subject.rng, subject.list_related(to_many=True)))
        )
        columns = _take_outputs(subject, 0.0)
        return _ask(subject, "list", columns), _select(subject, columns)
    key, column = (
        subject.take(_is_category, 0.2),
        subject.take(lambda one: one.kind in ("text", "year", "number")),
    )
    halves = []
    for offset, operator in enumerate(subject.rng.permutation(["<", ">"]).tolist()):
        subject.conditions = [
            subject.equate(column, offset) if column.kind == "text" else subject.compare(column, operator)
        ]
        halves.append((subject.describe(), _select(subject, [key])))
    if halves[0][1] == halves[1][1]:
        raise NoQuery
    return _ask(
        subject, "both", [key], xs=halves[0][0], ys=halves[1][0]
    ), f"{halves[0][1]} INTERSECT {halves[1][1]}"


def _subtract(subject: Subject) -> Pair:
    key = subject.take(_is_category)
    whole = _select(subject, [key])
    return _ask(subject.restrict(1), "except", [key]), f"{whole} EXCEPT {_select(subject, [key])}"


FORMS: dict[str, dict[Callable[[Subject], Pair], float]] = {
    "lookup": {_list: 7, _look_up: 3},
    "filters": {partial(_list, counts=(1, 1, 1, 2)): 14, partial(_list, condition="exclude"): 1},
    "comparison": {
        partial(_list, condition="compare"): 3,
        partial(_list, counts=(0, 0, 0, 0, 1), condition="compare_rows"): 3,
    },
    "count": {_count: 13},
    "aggregate": {_aggregate: 9},
    "order": {_sort: 6, _rank: 9},
    "group": {
        partial(_group, form=form): weight for form, weight in (("each", 7), ("top", 5), ("having", 3))
    },
    "join": {
        **{
            partial(_group_related, form=form): weight
            for form, weight in (("each", 3), ("top", 4), ("having", 3))
        },
        partial(_list, counts=(0, 0, 0, 0, 0, 1), condition="relate"): 5,
        _intersect: 3,
        _subtract: 1,
    },
}
"""The forms of each shape, with their weights: roughly the percentages of people's questions about linked tables."""


def compose_request(schema: Schema, table: str, shape: str, rng: np.random.Generator) -> Pair:
    """Draw a question of a shape about a table, and its query in the short form. Raises NoQuery."""
    wording, weights = Wording(schema, rng), np.array(list(FORMS[shape].values()))
    form = list(FORMS[shape])[rng.choice(len(weights), p=weights / weights.sum())]
    question, query = form(Subject(wording, table))
    return wording.finish(question), query
