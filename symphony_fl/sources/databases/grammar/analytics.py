"""The analytical forms of `grammar=business`: ratios, shares, computed columns and rankings.

A model that is never asked for these unlearns them.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

from sqlglot import parse_one

from symphony_fl.sources.databases.grammar.requests import (
    Forms,
    Pair,
    draw_measures,
    group_related_rows,
    group_rows,
    is_category,
    write_order,
    write_question,
    write_select,
)
from symphony_fl.sources.databases.grammar.subjects import Subject, is_name
from symphony_fl.sources.databases.grammar.wording import pluralize
from symphony_fl.sources.databases.names import quote_name
from symphony_fl.sources.databases.shapes import NoQuery, choose
from symphony_fl.sources.databases.tables import Column

Draw = Callable[[Subject], Pair]

# Probabilities
_P_FAR_OPERAND = 0.15
_P_FAR_GROUP_KEY = 0.4
_P_PERCENTAGE = 0.35
_P_MEASURE_COLUMN = 0.5  # instead of counting rows
_P_SHOW_MEASURE = 0.5


def _divide(subject: Subject, numerator: Pair, denominator: Pair) -> Pair:
    """Return the ratio of two numbers. All three are words and SQL."""
    words = subject.wording.fill("ratio", p=numerator[0], q=denominator[0])
    return words, f"CAST({numerator[1]} AS REAL) / {denominator[1]}"


def _take_number(subject: Subject, far: float = 0.0) -> Pair:
    column = subject.take(lambda one: one.kind == "number", far)
    return subject.name(column), subject.refer(column)


def _take_group_key(subject: Subject) -> Column:
    return subject.take(lambda one: is_category(one) or is_name(one), _P_FAR_GROUP_KEY)


def _combine_columns(subject: Subject) -> Pair:
    """Draw the ratio, sum or difference of two numbers of a row."""
    first = _take_number(subject)
    second = _take_number(subject, _P_FAR_OPERAND)
    operator = choose(subject.rng, "///+-")
    if operator == "/":
        return _divide(subject, first, second)
    return subject.wording.fill(operator, p=first[0], q=second[0]), f"{first[1]} {operator} {second[1]}"


def _subtract_dates(subject: Subject) -> Pair:
    """Draw the days between two dates of a row."""
    start = subject.take(lambda one: one.kind == "date")
    end = subject.take(lambda one: one.kind == "date")
    words = subject.wording.fill("days", p=subject.name(start), q=subject.name(end))
    return words, f"julianday({subject.refer(end)}) - julianday({subject.refer(start)})"


def _average(draw: Draw, subject: Subject) -> Pair:
    words, sql = draw(subject)
    return f"{subject.wording.fill('AVG')} {words}", f"AVG({sql})"


def _divide_totals(subject: Subject) -> Pair:
    """Draw the ratio of the sums of two columns."""
    columns = [_take_number(subject), _take_number(subject)]
    first, second = [(f"{subject.wording.fill('SUM')} {name}", f"SUM({sql})") for name, sql in columns]
    return _divide(subject, first, second)


def _subtract_extremes(subject: Subject) -> Pair:
    name, sql = _take_number(subject)
    return subject.wording.fill("spread", c=name), f"MAX({sql}) - MIN({sql})"


def _select_part(subject: Subject, column: Column, operator: str, offset: int = 0) -> Subject:
    """Return those of the subject's rows that meet one further condition on a column."""
    part = Subject(subject.wording, subject.table)
    part.noun = subject.noun
    part.conditions.append(
        part.compare(column, operator) if column.kind == "number" else part.equate(column, offset)
    )
    return part


def _take_splitting_column(subject: Subject) -> Column:
    return subject.take(lambda one: one.kind in ("flag", "number", "text", "year") and not is_name(one))


def _divide_parts(subject: Subject) -> Pair:
    """Draw the ratio of the numbers of rows under two conditions on one column."""
    column = _take_splitting_column(subject)
    parts = [_select_part(subject, column, ">"), _select_part(subject, column, "<", offset=1)]
    first, second = [
        (subject.wording.fill("amount", xs=part.describe()), _count_part(part)) for part in parts
    ]
    if first[1] == second[1]:
        raise NoQuery
    return _divide(subject, first, second)


def _count_part(part: Subject) -> str:
    return f"COUNT(CASE WHEN {part.conditions[0].sql} THEN 1 END)"


def _draw_share(subject: Subject) -> Pair:
    """Draw the fraction or percentage of the rows that meet a condition."""
    part = _select_part(subject, _take_splitting_column(subject), choose(subject.rng, "><"))
    if subject.wording.flip(_P_PERCENTAGE):
        return f"percentage of {part.describe()}", f"100.0 * {_count_part(part)} / COUNT(*)"
    words = subject.wording.fill("share", xs=part.describe(), nouns=subject.wording.name_rows(subject.noun))
    return words, f"CAST({_count_part(part)} AS REAL) / COUNT(*)"


def _divide_distinct(subject: Subject) -> Pair:
    """Draw the number of rows per distinct value of a column."""
    column = subject.take(is_category)
    rows = subject.wording.fill("amount", xs=subject.wording.name_rows(subject.noun))
    values = subject.wording.fill("kinds", cs=pluralize(subject.name(column)))
    return _divide(subject, (rows, "COUNT(*)"), (values, f"COUNT(DISTINCT {subject.refer(column)})"))


def _divide_tables(subject: Subject) -> Pair:
    """Draw the ratio of the sizes of two related tables."""
    other = choose(subject.rng, subject.list_related(to_many=True) + subject.list_related(to_many=False))
    wording = subject.wording
    own_rows = wording.fill("amount", xs=subject.describe())
    other_rows = wording.fill("amount", xs=wording.name_rows(wording.name_table(other)))
    other_count = f"(SELECT COUNT(*) FROM {quote_name(other)})"
    words, sql = _divide(subject, (own_rows, "COUNT(*)"), (other_rows, other_count))
    return wording.fill("measure", a=words), write_select(subject, [], sql)


def _compute_each(draw: Draw, subject: Subject) -> Pair:
    """Draw a computed column beside each row's name or key."""
    words, sql = draw(subject)
    label = subject.take(lambda one: is_name(one) or one.kind == "key")
    subject.restrict(0, 0, 0, 1)
    if is_name(label) and not subject.conditions:
        question = subject.wording.fill("measure each", a=words, g=subject.describe(plural=False))
    else:
        question = write_question(subject, "group entity", [label], a=words)
    return question, write_select(subject, [label], sql)


def _compute_overall(draw: Draw, subject: Subject) -> Pair:
    words, sql = draw(subject)
    subject.restrict(0, 0, 0, 1)
    question = write_question(subject, "aggregate" if subject.conditions else "measure", a=words)
    return question, write_select(subject, [], sql)


def _compute_by_group(draw: Draw, subject: Subject) -> Pair:
    words, sql = draw(subject)
    key = _take_group_key(subject)
    question = subject.wording.fill("measure each", a=words, g=subject.name(key))
    return question, f"{write_select(subject, [key], sql)} GROUP BY {subject.refer(key)}"


def _sort_by_result(form: Draw, subject: Subject) -> Pair:
    """Draw a request of another form, with all its rows in the order of the last output."""
    question, query = form(subject)
    direction = choose(subject.rng, ["DESC", "DESC", "DESC", "ASC"])
    output = parse_one(query, read="sqlite").selects[-1].sql("sqlite")  # type: ignore[attr-defined]
    return f"{question} {subject.wording.fill(f'by result {direction}')}", query + write_order(
        output, direction
    )


def _list_values(subject: Subject) -> Pair:
    return _compute_each(_take_number, subject)


def _rank_groups(subject: Subject) -> Pair:
    """Draw the few values of a column with the highest count or other measure."""
    wording = subject.wording
    key = _take_group_key(subject)
    words = f"number of {subject.describe()}"
    measure = "COUNT(*)"
    if wording.flip(_P_MEASURE_COLUMN):
        words, (measure,) = draw_measures(subject, counts=(1,))
    limit = choose(subject.rng, [2, 3, 3, 5, 10])
    is_shown = wording.flip(_P_SHOW_MEASURE)
    rule = "top groups with measure" if is_shown else "top groups"
    question = wording.fill(rule, n=wording.spell(limit), gs=pluralize(subject.name(key)), a=words)
    query = write_select(subject, [key], measure) if is_shown else write_select(subject, [key])
    return question, f"{query} GROUP BY {subject.refer(key)}{write_order(measure, 'DESC', limit)}"


ANALYTICAL_FORMS: Forms = {
    "lookup": {partial(_compute_each, _combine_columns): 4, partial(_compute_each, _subtract_dates): 1},
    "count": {
        partial(_compute_overall, _divide_parts): 3,
        partial(_compute_overall, _draw_share): 2.5,
        partial(_compute_overall, _divide_distinct): 0.5,
        _divide_tables: 0.7,
    },
    "aggregate": {
        partial(_compute_overall, _divide_totals): 2,
        partial(_compute_overall, _subtract_extremes): 0.7,
        partial(_compute_overall, partial(_average, _subtract_dates)): 1.5,
    },
    "order": {
        partial(_sort_by_result, partial(group_rows, form="each")): 2.5,
        partial(_sort_by_result, partial(group_related_rows, form="each")): 3,
        partial(_sort_by_result, partial(_compute_each, _combine_columns)): 1,
        partial(_sort_by_result, _list_values): 1.5,
        _rank_groups: 1.5,
    },
    "group": {
        partial(_compute_by_group, _divide_parts): 1.5,
        partial(_compute_by_group, _draw_share): 1,
        partial(_compute_by_group, _divide_totals): 1,
        partial(_compute_by_group, _divide_distinct): 0.5,
    },
}
"""The analytical forms of each shape, with their weights."""
