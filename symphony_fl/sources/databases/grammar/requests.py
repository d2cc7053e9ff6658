"""The forms of a request. Each takes a subject, and returns a question and its query, or raises NoQuery.

Options are drawn uniformly, so a repeated one is likelier. Wording is random too: reordering or skipping a call of
`Wording` or `Subject`, even one whose result is unused, changes the questions of a seed.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial

import numpy as np

from symphony_fl.sources.databases.grammar.subjects import ORDERED, Subject, is_name
from symphony_fl.sources.databases.grammar.wording import Wording, find_entry, join_words, pluralize
from symphony_fl.sources.databases.names import is_label_column, quote_name
from symphony_fl.sources.databases.schema import Schema
from symphony_fl.sources.databases.shapes import NoQuery, choose
from symphony_fl.sources.databases.tables import Column

Pair = tuple[str, str]
Forms = dict[str, dict[Callable[[Subject], Pair], float]]

# Probabilities that a column comes from a related table
_P_FAR_OUTPUT = 0.15
_P_FAR_UNFILTERED_OUTPUT = 0.25
_P_FAR_LOOKUP_OUTPUT = 0.3
_P_FAR_SORT_KEY = 0.15
_P_FAR_RANK_KEY = 0.2
_P_FAR_GROUP_KEY = 0.15
_P_FAR_INTERSECTION_KEY = 0.2

# Probabilities of a query's parts
_P_REUSE_COLUMNS = 0.2  # the outputs may repeat the columns of conditions
_P_SELECT_STAR = 0.03
_P_DISTINCT_ONE_COLUMN = 0.2
_P_DISTINCT_SEVERAL_COLUMNS = 0.03
_P_COUNT_DISTINCT = 0.2
_P_COUNT_BY_OWNER = 0.12
_P_COUNT_WITH_SUBQUERY = 0.12
_P_SECOND_MEASURED_COLUMN = 0.35
_P_SORT_BY_OUTPUT = 0.35
_P_RAISE_COUNT_BOUND = 0.5  # `< 1` and `>= 1` select no group or all
_P_COUNT_GROUP = 0.65
_P_COUNT_RELATED = 0.75
_P_SHOW_GROUP_MEASURE = 0.1
_P_SHOW_RELATED_MEASURE = 0.12
_P_INTERSECT_RELATED = 0.5
_P_AGGREGATES = {"AVG": 0.4, "MAX": 0.25, "SUM": 0.2, "MIN": 0.15}

# Probabilities of a question's wording
_P_IMPLICIT_LABEL = 0.4  # "which customers" for "the names of the customers"
_P_SORT_ADJECTIVES = 0.4  # "from the oldest to the youngest"
_P_TOP_BY = 0.3  # "the top 3 by age"
_P_TOP_ADJECTIVE = 0.6  # "the oldest customer"
_P_TOP_TIME = 0.3  # "the latest order"
_P_AMONG = 0.3  # "among customers", although no condition restricts them
_P_MOST_COMMON = 0.45  # "the most common city"

_MAX_DISTINCT_SHARE = 0.9  # of the cells of a category
_MAX_DISTINCT_NUMBER_SHARE = 0.3
_SMALL_TABLE_ROWS = 20
_COUNT_ROWS = "COUNT(*)"


def take_outputs(
    subject: Subject, far: float = _P_FAR_OUTPUT, counts: Sequence[int] = (1, 1, 1, 1, 2, 2, 2, 3)
) -> list[Column]:
    """Draw the result's columns. They may repeat those of the conditions, but rarely do."""
    if subject.wording.flip(_P_REUSE_COLUMNS):
        subject.used = [column for column in subject.used if column.kind in ORDERED]
    count = choose(subject.rng, counts)
    return [subject.take(lambda one: one.kind != "other", far) for _ in range(count)]


def write_select(subject: Subject, columns: Sequence[Column], *extra: str, distinct: bool = False) -> str:
    """Return the subject's query, with the columns and then the `extra` outputs."""
    keyword = "SELECT DISTINCT" if distinct else "SELECT"
    outputs = ", ".join([*map(subject.refer, columns), *extra])
    return f"{keyword} {outputs} {subject.to_sql()}"


def write_question(subject: Subject, rule: str, columns: Sequence[Column] = (), **slots: str) -> str:
    """Return a question about the subject and the columns, by a rule of phrases.yaml."""
    names = list(map(subject.name, columns))
    words = {"c": join_words(names), "cs": join_words(list(map(pluralize, names)))}
    return subject.wording.fill(rule, **subject.list_slots() | words | slots)


def _is_label(subject: Subject, columns: Sequence[Column]) -> bool:
    """Return whether the outputs are only the subject's name, and this question leaves that implicit."""
    first = columns[0]
    is_label = len(columns) == 1 and first.table == subject.table and is_label_column(first.table, first.name)
    return is_label and subject.wording.flip(_P_IMPLICIT_LABEL)


def is_category(column: Column) -> bool:
    """Return whether values repeat. In a small table, any text but a name may."""
    distinct = len(set(column.cells))
    rows = len(column.cells)
    if column.kind == "number":
        return distinct < _MAX_DISTINCT_NUMBER_SHARE * rows
    if column.kind == "text" and rows < _SMALL_TABLE_ROWS and not is_name(column):
        return True
    return column.kind in ("text", "year", "key") and distinct < _MAX_DISTINCT_SHARE * rows


def _list(subject: Subject, counts: Sequence[int] = (0,), condition: str = "") -> Pair:
    """Draw a listing. `condition` names a method of `Subject`, and `counts` the numbers of further conditions."""
    wording = subject.wording
    subject.may_repeat = not condition or condition == "compare"
    if condition:
        subject.conditions.append(getattr(subject, condition)())
    subject.restrict(*counts)
    if wording.flip(_P_SELECT_STAR) and all(column.table == subject.table for column in subject.used):
        return write_question(subject, "list everything"), write_select(subject, [], "*")

    if subject.conditions:
        columns = take_outputs(subject)
        rule = "list some"
    else:
        columns = take_outputs(subject, _P_FAR_UNFILTERED_OUTPUT, counts=(1, 2, 2, 2, 3, 4))
        rule = "list all"
    distinct = wording.flip(_P_DISTINCT_ONE_COLUMN if len(columns) == 1 else _P_DISTINCT_SEVERAL_COLUMNS)
    if _is_label(subject, columns):
        rule = "list names"
    if distinct:
        rule = "list distinct"
    return write_question(subject, rule, columns), write_select(subject, columns, distinct=distinct)


def _look_up(subject: Subject) -> Pair:
    """Draw columns of the row with a given name."""
    subject.may_repeat = True
    name = subject.take(is_name)
    subject.conditions.append(subject.equate(name))
    columns = take_outputs(subject, _P_FAR_LOOKUP_OUTPUT)
    value = subject.wording.spell(subject.get_cell(name))
    return write_question(subject, "list value", columns, v=value), write_select(subject, columns)


def _count(subject: Subject) -> Pair:
    """Draw a count of distinct values, of a named owner's rows, or of rows under conditions."""
    wording = subject.wording
    if wording.flip(_P_COUNT_DISTINCT):
        subject.restrict(0, 0, 0, 1)
        column = subject.take(is_category)
        question = write_question(
            subject, "count distinct" if subject.conditions else "count kinds", [column]
        )
        return question, write_select(subject, [], f"COUNT(DISTINCT {subject.refer(column)})")

    if wording.flip(_P_COUNT_BY_OWNER):
        name = subject.take(is_name, far=1.0)
        if name.table != subject.table and not subject.roles:
            subject.conditions.append(subject.equate(name))
            value = wording.spell(subject.get_cell(name))
            owner = wording.name_table(name.table)
            return write_question(subject, "count value", v=value, owner=owner), write_select(
                subject, [], _COUNT_ROWS
            )

    subject = Subject(wording, subject.table)  # without the column and the join of an unsuitable owner
    if wording.flip(_P_COUNT_WITH_SUBQUERY):
        draw_condition = choose(subject.rng, [subject.relate, subject.relate, subject.compare_rows])
        subject.conditions.append(draw_condition())
    else:
        subject.restrict(0, 0, 1, 1, 1, 1, 2)
    rule = "count some" if subject.conditions else "count"
    return write_question(subject, rule), write_select(subject, [], _COUNT_ROWS)


def draw_measures(subject: Subject, counts: Sequence[int], table: str = "") -> tuple[str, list[str]]:
    """Draw aggregates of one column or of several, as words and as SQL."""
    wording = subject.wording
    take_number = partial(subject.take, lambda one: one.kind == "number", table=table)
    column = take_number()
    count = choose(subject.rng, counts)
    probabilities = list(_P_AGGREGATES.values())
    functions = subject.rng.choice(list(_P_AGGREGATES), count, replace=False, p=probabilities).tolist()
    columns = [column] * count
    if count == 2 and wording.flip(_P_SECOND_MEASURED_COLUMN):
        columns[1] = take_number()
    pairs = list(zip(functions, columns, strict=True))
    function_words = join_words([wording.fill(function) for function in functions])
    words = f"{function_words} {subject.name(column)}"
    if len(set(columns)) > 1:
        words = join_words([f"{wording.fill(function)} {subject.name(one)}" for function, one in pairs])
    return words, [f"{function}({subject.refer(one)})" for function, one in pairs]


def _aggregate(subject: Subject) -> Pair:
    """Draw aggregates without groups."""
    words, outputs = draw_measures(subject, counts=(1, 1, 1, 1, 2, 2, 3))
    subject.restrict(0, 0, 1, 1, 1, 2)
    return write_question(subject, "aggregate", a=words), write_select(subject, [], *outputs)


def write_order(key: str, direction: str, limit: int = 0) -> str:
    """Return an ORDER BY with any LIMIT, after a space."""
    clause = f" ORDER BY {key}"
    if direction == "DESC":
        clause += " DESC"
    if limit:
        clause += f" LIMIT {limit}"
    return clause


def _list_superlatives(key: Column, direction: str) -> list[str]:
    """Return the templates for the first and the last row in an order, such as oldest and youngest; or none."""
    adjectives = find_entry("adjectives", key)
    if not adjectives:
        return []
    largest, smallest = adjectives[2:]
    return [largest, smallest] if direction == "DESC" else [smallest, largest]


def _sort(subject: Subject) -> Pair:
    """Draw a sorted listing."""
    wording = subject.wording
    direction = choose(subject.rng, ["ASC", "DESC"])
    subject.restrict(0, 0, 0, 0, 1)
    columns = take_outputs(subject)
    if wording.flip(_P_SORT_BY_OUTPUT):
        key = choose(subject.rng, columns)
    else:
        key = subject.take(lambda one: one.kind in ORDERED, _P_FAR_SORT_KEY)

    rule = "alphabet" if [key] == columns and key.kind == "text" else "sort"
    words = wording.fill(f"{rule} {direction}", o=subject.name(key))
    superlatives = _list_superlatives(key, direction)
    if superlatives and wording.flip(_P_SORT_ADJECTIVES):
        first, last = map(wording.expand, superlatives)
        words = f"{wording.fill('sorted')} from the {first} to the {last}"
    question = f"{write_question(subject, 'list', columns)} {words}"
    return question, write_select(subject, columns) + write_order(subject.refer(key), direction)


def _rank(subject: Subject) -> Pair:
    """Draw the first row in an order, or the first few."""
    wording = subject.wording
    subject.may_repeat = True
    key = subject.take(lambda one: one.kind in ORDERED, _P_FAR_RANK_KEY)
    subject.may_repeat = False
    direction = choose(subject.rng, ["DESC", "DESC", "ASC"])
    limit = choose(subject.rng, [1] * 14 + [2, 3, 3, 5, 10])
    subject.restrict(0, 0, 0, 1)
    columns = take_outputs(subject)

    is_time = key.kind != "number"
    is_own = key.table == subject.table
    superlatives = _list_superlatives(key, direction)
    extreme = f"time {direction}" if is_time else direction
    best = f"the {wording.fill(extreme)} {subject.name(key)}"
    rule = "top name" if _is_label(subject, columns) else "top"
    if limit > 1:
        rule = "top by" if direction == "DESC" and wording.flip(_P_TOP_BY) else "top few"
    elif is_own and superlatives and wording.flip(_P_TOP_ADJECTIVE):
        rule = "top adjective"
        best = wording.expand(superlatives[0])
    elif is_own and is_time and not find_entry("verbs", key) and wording.flip(_P_TOP_TIME):
        rule = "top adjective"
        best = wording.fill(extreme)
    question = write_question(subject, rule, columns, best=best, n=wording.spell(limit), o=subject.name(key))
    return question, write_select(subject, columns) + write_order(subject.refer(key), direction, limit)


def _limit_groups(subject: Subject, measure: str, words: str) -> Pair:
    """Draw a HAVING on a measure. `words` name it, or the rows that it counts."""
    wording = subject.wording
    operator = choose(subject.rng, [">"] * 4 + [">="] * 4 + ["<", "<=", "="])
    if measure != _COUNT_ROWS:
        cell = float(subject.get_cell(subject.used[-1]) or 0)
        rounded = float(f"{cell:.2g}")
        value = f"{rounded:.12g}"
        return f"a {words} {wording.fill(operator, v=value)}", f" HAVING {measure} {operator} {value}"

    bound = choose(subject.rng, [1, 1, 2, 2, 2, 3, 4, 5, 10])
    if operator in ("<", ">=") and wording.flip(_P_RAISE_COUNT_BOUND):
        bound += 1
    value = wording.spell(bound)
    if operator == ">":
        relation = f"more than {value}"
    elif operator == "<":
        relation = f"fewer than {value}"
    else:
        relation = wording.fill(operator, v=value)
    return f"{relation} {words}", f" HAVING {measure} {operator} {bound}"


def _name_extreme(wording: Wording, direction: str, is_count: bool) -> str:
    """Return words such as `the most` for a count, or `the highest` for another measure."""
    if is_count:
        return wording.fill(f"count {direction}")
    return f"the {wording.fill(direction)}"


def _show_measure(wording: Wording, measure: str, probability: float) -> tuple[str, list[str]]:
    """Draw whether a question also asks for the measure that selects its groups. Return the added words and outputs."""
    is_shown = wording.flip(probability)
    words = wording.fill("with measure")
    if is_shown:
        return words, [measure]
    return "", []


def group_rows(subject: Subject, form: str) -> Pair:
    """Draw a measure per value of a column: for `each` value, the `top` one, or those `having` some bound."""
    wording = subject.wording
    key = subject.take(is_category, _P_FAR_GROUP_KEY)
    name = subject.name(key)
    slots = {"g": name, "gs": pluralize(name)}
    subject.restrict(0, 0, 0, 0, 1)
    rows = subject.describe()
    is_count = wording.flip(_P_COUNT_GROUP)
    group_by = f" GROUP BY {subject.refer(key)}"

    among = ""
    if is_count:
        words = rows
        measures = [_COUNT_ROWS]
    else:
        words, measures = draw_measures(subject, counts=(1, 1, 2) if form == "each" else (1,))
        if subject.conditions or wording.flip(_P_AMONG):
            among = f" among {rows}"

    if form == "each":
        question = write_question(subject, "group count" if is_count else "group", (), a=words, **slots)
        return question, write_select(subject, [key], *measures) + group_by
    (measure,) = measures
    if form == "having":
        bound, clause = _limit_groups(subject, measure, words)
        question = wording.fill("having", r=bound, **slots) + among
    else:
        direction = choose(subject.rng, ["DESC"] * 4 + ["ASC"])
        clause = write_order(measure, direction, limit=1)
        best = _name_extreme(wording, direction, is_count)
        question = wording.fill("top name", x=name, best=f"{best} {words}") + among
        if is_count and wording.flip(_P_MOST_COMMON):
            most = "most" if direction == "DESC" else "least"
            question = wording.fill("common", g=name, xs=rows, most=most)
    ending, shown = _show_measure(wording, measure, _P_SHOW_GROUP_MEASURE)
    return question + ending, write_select(subject, [key], *shown) + group_by + clause


def group_related_rows(subject: Subject, form: str) -> Pair:
    """Draw a measure of each row's related rows, in the forms of `group_rows`."""
    wording = subject.wording
    table = choose(subject.rng, subject.list_related(to_many=True))
    subject.join(table)
    subject.restrict(0, 0, 0, 0, 0, 0, 0, 1)
    columns = take_outputs(subject, far=0.0)

    is_count = wording.flip(_P_COUNT_RELATED)
    rows = wording.name_rows(wording.name_table(table))
    if table in subject.roles:
        rows += f" as {subject.roles[table]}"
    if is_count:
        words = rows
        measure = _COUNT_ROWS
    else:
        words, (measure,) = draw_measures(subject, counts=(1,), table=table)
    link = choose(subject.rng, [one for one in subject.schema.links if one.parent == subject.table])
    group_by = f" GROUP BY {', '.join(map(quote_name, link.targets))}"

    if form == "each":
        question = write_question(
            subject, "group entity", columns, a=f"number of {rows}" if is_count else words
        )
        if is_count and _is_label(subject, columns):
            singular = subject.describe(plural=False)
            question = wording.fill("group count", xs=rows, g=singular, gs=subject.describe())
        return question, write_select(subject, columns, measure) + group_by
    if form == "having":
        bound, clause = _limit_groups(subject, measure, words)
        rule = "having" if _is_label(subject, columns) else "having entity"
        question = write_question(subject, rule, columns, r=bound, gs=subject.describe())
    else:
        direction = choose(subject.rng, ["DESC"] * 5 + ["ASC"])
        limit = choose(subject.rng, [1] * 12 + [3, 5])
        clause = write_order(measure, direction, limit)
        best = _name_extreme(wording, direction, is_count)
        if limit > 1:
            rule = "top few"
        elif _is_label(subject, columns):
            rule = "top name"
        else:
            rule = "top"
        question = write_question(subject, rule, columns, best=f"{best} {words}", n=wording.spell(limit))
    ending, shown = _show_measure(wording, measure, _P_SHOW_RELATED_MEASURE)
    return question + ending, write_select(subject, columns, *shown) + group_by + clause


def _intersect(subject: Subject) -> Pair:
    """Draw the rows that are related to both of two values, or the values that two sets of rows share."""
    if subject.wording.flip(_P_INTERSECT_RELATED):
        table = choose(subject.rng, subject.list_related(to_many=True))
        subject.conditions.append(subject.offer("AND", table))
        columns = take_outputs(subject, far=0.0)
        return write_question(subject, "list", columns), write_select(subject, columns)

    key = subject.take(is_category, _P_FAR_INTERSECTION_KEY)
    column = subject.take(lambda one: one.kind in ("text", "year", "number"))
    phrases = []
    queries = []
    for offset, operator in enumerate(subject.rng.permutation(["<", ">"]).tolist()):
        if column.kind == "text":
            subject.conditions = [subject.equate(column, offset)]
        else:
            subject.conditions = [subject.compare(column, operator)]
        phrases.append(subject.describe())
        queries.append(write_select(subject, [key]))
    if queries[0] == queries[1]:
        raise NoQuery
    return write_question(subject, "both", [key], xs=phrases[0], ys=phrases[1]), " INTERSECT ".join(queries)


def _subtract(subject: Subject) -> Pair:
    """Draw the values that no row under a condition has."""
    key = subject.take(is_category)
    whole = write_select(subject, [key])
    subject.restrict(1)
    return write_question(subject, "except", [key]), f"{whole} EXCEPT {write_select(subject, [key])}"


FORMS: Forms = {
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
        partial(group_rows, form="each"): 7,
        partial(group_rows, form="top"): 5,
        partial(group_rows, form="having"): 3,
    },
    "join": {
        partial(group_related_rows, form="each"): 3,
        partial(group_related_rows, form="top"): 4,
        partial(group_related_rows, form="having"): 3,
        partial(_list, counts=(0, 0, 0, 0, 0, 1), condition="relate"): 5,
        _intersect: 3,
        _subtract: 1,
    },
}
"""The forms of each shape, with their weights: roughly the percentages of people's questions about linked tables."""


def compose_request(
    schema: Schema, table: str, shape: str, rng: np.random.Generator, forms: Forms = FORMS
) -> Pair:
    """Draw a question of a shape about a table, and its query in the short form. Raises NoQuery."""
    wording = Wording(schema, rng)
    weights = np.array(list(forms[shape].values()))
    form = list(forms[shape])[rng.choice(len(weights), p=weights / weights.sum())]
    question, query = form(Subject(wording, table))
    return wording.finish(question), query
