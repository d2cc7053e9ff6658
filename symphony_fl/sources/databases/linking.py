"""Schema linking: the tables, columns and cell values that a question's prompt shows. No model takes part.

    customers(id, name, city); orders(id, customer_id, total); orders.customer_id = customers.id
    Values: customers.city = 'São Paulo'

A cell whose words occur in the question is listed in the database's own spelling, as in Lin et al., "Bridging
Textual and Tabular Data for Cross-Domain Text-to-SQL Semantic Parsing", arXiv 2012.12627. A schema of up to
`WHOLE_COLUMNS` is shown whole, so that all prompts share it as a prefix. A larger one is cut to the tables that the
question points to, those that join them, and their neighbours.

Under `grammar=business`, a join condition is shown only where there is a choice of keys.

A large schema shows a view only if the question names it. Each text that the question names is shown, and so are the
keys of a table to itself. A single table is cut to `MAX_COLUMNS`.

An adapter keeps the format that it was trained with, which its recipe stores as `linking`. New runs have `full`.
`auto` lacks the rules for views, texts and self-links, and `words` also cuts every schema to `MAX_COLUMNS`.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from functools import lru_cache
from itertools import pairwise, zip_longest

import networkx as nx

from symphony_fl.learning.executors.sql_functions import Cell
from symphony_fl.learning.executors.sql_guard import SqlError
from symphony_fl.sources.databases.names import (
    TOPICS,
    Words,
    is_label_column,
    list_forms,
    make_singular,
    quote_cell,
    quote_name,
    spell_cell,
    spell_name,
    split_words,
)
from symphony_fl.sources.databases.schema import MAX_VALUE_CHARS, READ_LIMITS, Schema, is_nameable
from symphony_fl.sources.databases.snapshots import read_manifest, read_server_values
from symphony_fl.sources.databases.tables import Column, Table

WHOLE_COLUMNS = 64
LINKED_TABLES = 8  # that are chosen from a larger schema
MAX_COLUMNS = 24
MAX_VALUES = 8  # in a prompt
MAX_TABLES = 3  # that are chosen under `linking=words`
INDEXED_ROWS = 200_000  # leading rows of a table whose values are recognized in a question
INDEXED_VALUES = 20_000  # per column
MAX_QUESTION_WORDS = 200  # that are searched for values
_MAX_VALUE_WORDS = 16
_MAX_COLUMNS_PER_VALUE = 3  # beyond that, only the columns that the question names show the value
_FUNCTION_WORDS = frozenset(
    "a all an and any are as at by did do does for from had has have how i in is it list many me name no not of on "
    "or s show than that the there to total was were what when where which who with".split()
)


def find_values(schema: Schema, tables: Iterable[Table], question: str) -> dict[Column, list[Cell]]:
    """Return the cells that a question names, by column. A match inside a longer one does not count."""
    words = split_words(question)[:MAX_QUESTION_WORDS]
    stems = _stem_words(words)
    indexes = [_index_values(schema, table.name) for table in tables]
    spans = {
        (start, end): matches
        for start in range(len(words))
        for end in range(start + 1, min(len(words), start + _MAX_VALUE_WORDS) + 1)
        if (matches := [match for index in indexes for match in index.get(words[start:end], ())])
    }
    values: dict[Column, list[Cell]] = defaultdict(list)
    for (start, end), matches in spans.items():
        if any(first <= start and end <= last and last - first > end - start for first, last in spans):
            continue
        is_common = end - start == 1 and words[start] in _FUNCTION_WORDS
        is_text = any(map(str.isalpha, "".join(words[start:end])))
        if schema.reading.is_full and is_text:
            matches = sorted(matches, key=lambda match: _rank_holder(schema, match[0], stems))
            matches = matches[:_MAX_COLUMNS_PER_VALUE]
        needs_name = is_common or len(matches) > _MAX_COLUMNS_PER_VALUE
        for column, spellings in matches:
            if (cell := _choose_spelling(spellings, question)) is None:
                continue
            is_named = _score_name(column.name, stems) >= 1
            if cell not in values.get(column, ()) and (is_named or not (needs_name or column.kind == "key")):
                values[column].append(cell)
    return dict(values)


def _rank_holder(schema: Schema, column: Column, stems: frozenset[str]) -> tuple[bool, float]:
    """Return a sort key among columns with the same value: tables before views, then by the question's words."""
    relevance = _score_name(column.table, stems) + _score_name(column.name, stems)
    return schema.tables[column.table].is_view, -relevance


def list_spellings(schema: Schema, column: Column, text: str) -> list[str]:
    """Return the column's indexed cells that equal a text apart from case and padding."""
    matches = dict(_index_values(schema, column.table).get(split_words(text), ()))
    cells = map(str, matches.get(column, ()))
    return [cell for cell in cells if cell.strip().casefold() == text.strip().casefold()]


def describe_tables(
    schema: Schema, question: str, scope: Sequence[str] = (), required: Collection[Column] = ()
) -> str:
    """Return the schema text for a question's prompt: tables with columns, join conditions, and cells that it names.

    Of a large schema, only the tables and columns most relevant to the question are shown.

    Parameters
    ----------
    scope : the tables to choose from; by default all.
    required : columns that must be shown, because a target query uses them.
    """
    tables = [schema.tables[name] for name in scope or schema.tables]
    stems = _stem_words(split_words(question))
    is_auto = schema.reading.linking != "words"
    is_full = schema.reading.is_full
    width = sum(len(table.columns) for table in tables)
    if is_full and width > WHOLE_COLUMNS and not scope:
        tables = _link_fully(schema, question, required)
    elif is_auto and width > WHOLE_COLUMNS and not scope:
        tables = _link_tables(schema, schema.graph, question, required)
    elif not is_auto and width > MAX_COLUMNS:
        tables = _choose_tables(schema, tables, question, stems, required)
    budget = WHOLE_COLUMNS if is_auto and len(tables) > 1 else MAX_COLUMNS
    values = find_values(schema, tables, question)
    names = {table.name for table in tables}
    links = [link for link in schema.links + schema.self_links if {link.child, link.parent} <= names]
    keys = {(link.child, name) for link in links for name in link.columns}
    keys |= {(link.parent, name) for link in links for name in link.targets}

    def rank(column: Column) -> tuple[bool, float, int]:
        """Return a sort key: required and join columns first, then by relevance, then by position in the table."""
        is_needed = column in required or (column.table, column.name) in keys
        if is_full and column.kind == "text" and column in values:
            is_needed = True
        score = _score_name(column.name, stems) + (column in values)
        if budget > MAX_COLUMNS:
            score += bool(list_terms(column.name) & list_terms(question)) / 2
        return not is_needed, -score, schema.tables[column.table].columns.index(column)

    shown = set(sorted((column for table in tables for column in table.columns), key=rank)[:budget])

    parts = [
        f"{quote_name(table.name)}({', '.join(quote_name(column.name) for column in table.columns if column in shown)})"
        for table in tables
    ]
    values = {column: cells for column, cells in values.items() if column in shown}
    matches = []
    for column, cell in _order_values(values, is_full):
        qualifier = f"{quote_name(column.table)}." if len(tables) > 1 else ""
        matches.append(f"{qualifier}{quote_name(column.name)} = {quote_cell(cell)}")
    if schema.reading.composes:  # the resolver derives a join unless there is a choice
        pairs = Counter(frozenset((link.child, link.parent)) for link in links)
        links = [
            link
            for link in links
            if link.child == link.parent or pairs[frozenset((link.child, link.parent))] > 1
        ]
    listed = "; ".join([*parts, *(link.to_sql() for link in links)])
    return f"{listed}\nValues: {', '.join(matches[:MAX_VALUES])}" if matches else listed


def _order_values(values: dict[Column, list[Cell]], is_full: bool) -> list[tuple[Column, Cell]]:
    """Return the cells to show. With `is_full`, each value occurs once before any occurs twice."""
    if not is_full:
        return [(column, cell) for column, cells in values.items() for cell in cells[:2]]
    holders = defaultdict(list)
    for column, cells in values.items():
        for cell in cells:
            holders[cell].append((column, cell))
    return [pair for turn in zip_longest(*holders.values()) for pair in turn if pair]


def _link_fully(schema: Schema, question: str, required: Collection[Column]) -> list[Table]:
    """Choose among the tables and the views that a question names, and add a table for each text that is left."""
    words = split_words(question)[:MAX_QUESTION_WORDS]
    expanded = " ".join([question, *(form for word in words for form in _list_irregular(schema, word))])
    tables = _drop_views(schema, expanded, required)
    if sum(len(table.columns) for table in tables) > WHOLE_COLUMNS:
        graph = schema.graph.copy()
        graph.remove_nodes_from(schema.tables.keys() - {table.name for table in tables})
        tables = _link_tables(schema, graph, expanded, required)
    names = {table.name for table in tables}
    shown = {cell for cells in find_values(schema, tables, question).values() for cell in cells}
    reachable = {other for name in names for other in schema.groups[name]}
    others = [table for table in schema.tables.values() if table.name in reachable or table.is_view]
    for column, cells in find_values(schema, others, question).items():
        left = [cell for cell in cells if cell not in shown and not schema.find_table(str(cell))]
        if column.kind == "text" and left:
            names.add(column.table)
            shown.update(cells)
    return [table for table in schema.tables.values() if table.name in names]


@lru_cache(maxsize=4096)
def _list_irregular(schema: Schema, word: str) -> list[str]:
    """Return the other forms of a word that occur in the names of tables, such as `people` for `person`."""
    used = {part for name in schema.tables for part in spell_name(name).split()}
    return sorted(form for form in list_forms(word) & used if list_terms(form) != list_terms(word))


def _drop_views(schema: Schema, question: str, required: Collection[Column]) -> list[Table]:
    """Return the tables, and the views with a whole name in the question that has a word which no table has."""
    asked = list_terms(question, has_topics=False)

    def list_named(table: Table) -> list[frozenset[str]]:
        return [
            list_terms(name, has_topics=False) for name in (table.name, *(one.name for one in table.columns))
        ]

    stored = [table for table in schema.tables.values() if not table.is_view]
    if not stored:
        return list(schema.tables.values())
    covered = {term for table in stored for terms in list_named(table) for term in terms}
    needed = {table.name for table in stored} | {column.table for column in required}
    return [
        table
        for table in schema.tables.values()
        if table.name in needed or any(terms <= asked and terms - covered for terms in list_named(table))
    ]


def _link_tables(schema: Schema, graph: nx.Graph, question: str, required: Collection[Column]) -> list[Table]:
    """Choose about `LINKED_TABLES` tables with their joins, each by the terms that it adds and its distance."""
    chosen = list(dict.fromkeys(column.table for column in required))
    names = list(schema.groups[chosen[0]] if chosen else schema.tables)
    names = [name for name in names if name in graph]
    evidence = {name: _weigh_terms(schema, schema.tables[name], question) for name in (*names, *chosen)}
    counts = Counter(term for weights in evidence.values() for term in weights)
    while len(chosen) < LINKED_TABLES:
        paths = nx.multi_source_dijkstra_path(graph, chosen) if chosen else {}
        covered = {
            term: max((evidence[name].get(term, 0.0) for name in chosen), default=0.0) for term in counts
        }
        scores = {}
        for name in (name for name in names if name not in chosen):
            gains = {term: max(0.0, weight - covered[term]) for term, weight in evidence[name].items()}
            score = sum(
                gain / counts[term] ** 0.25 + evidence[name][term] / counts[term]
                for term, gain in gains.items()
            )
            if name in paths:
                bridges = sum(other in chosen for other in graph[name])
                scores[name] = (score + 0.05 + 0.1 * bridges) / (len(paths[name]) - 1) ** 0.5
            elif not chosen or max(gains.values(), default=0.0) > (0.0 if schema.links else 1.0):
                scores[name] = score
        if not scores:
            break
        best = max(scores, key=scores.__getitem__)
        chosen += paths[best][1:] if best in paths else [best]
    return [table for table in schema.tables.values() if table.name in chosen]


def _weigh_terms(schema: Schema, table: Table, question: str) -> dict[str, float]:
    """Return how strongly each term of the question points to a table: by its name, a column's name, or a cell."""
    asked = list_terms(question)
    weights: dict[str, float] = {}
    texts = [(table.name, 2.0), *((column.name, 1.0) for column in table.columns)]
    values = find_values(schema, [table], question).values()
    texts += [(cell, 1.0) for cells in values for cell in cells if isinstance(cell, str)]
    for text, weight in texts:
        terms = list_terms(text)
        for term in sorted(terms & asked):
            weights[term] = max(weights.get(term, 0.0), weight * len(terms & asked) / len(terms))
    return weights


@lru_cache(maxsize=65536)
def list_terms(text: str, *, has_topics: bool = True) -> frozenset[str]:
    """Return the topics of a name or a question, and the starts of its words, which `shipped` and `shipping` share."""
    words = _stem_words(split_words(spell_name(text))[:MAX_QUESTION_WORDS]) - (
        _FUNCTION_WORDS - {"name", "total"}
    )
    topics = [
        topic for topic, related in TOPICS.items() if has_topics and not words.isdisjoint(related.split())
    ]
    return frozenset([*topics, *(re.sub(r"(?<=...)(ing|ed|e)$", "", word)[:5] for word in words)])


def _choose_tables(
    schema: Schema,
    tables: Sequence[Table],
    question: str,
    stems: frozenset[str],
    required: Collection[Column],
) -> list[Table]:
    """Greedily choose up to `MAX_TABLES` linked tables that match the question's words, and add those joining them.

    The tables of the `required` columns come first. `stems` are the question's words in the singular.
    """
    chosen = list(dict.fromkeys(column.table for column in required))
    tables = [schema.tables[name] for name in schema.groups[chosen[0]]] if chosen else tables
    evidence = {table.name: _weigh_words(schema, table, question, stems) for table in tables}
    while len(chosen) < MAX_TABLES:
        gains = {
            name: sum(
                max(0.0, weight - max((evidence[other].get(word, 0.0) for other in chosen), default=0.0))
                for word, weight in weights.items()
            )
            for name, weights in evidence.items()
            if name not in chosen and (not chosen or name in schema.groups[chosen[0]])
        }
        best = max(gains, key=gains.__getitem__, default="")
        if not best or (chosen and gains[best] < 0.5):
            break
        chosen.append(best)
    joined = {name for pair in pairwise(chosen) for name in nx.shortest_path(schema.graph, *pair)}
    return [table for table in schema.tables.values() if table.name in {*chosen, *joined}]


def _weigh_words(schema: Schema, table: Table, question: str, stems: frozenset[str]) -> dict[str, float]:
    """Return how strongly each word of the question points to a table: by its name, a column's name, or a cell."""
    weights: dict[str, float] = defaultdict(float)
    texts = [(spell_name(table.name), 2 * _score_name(table.name, stems))]
    texts += [(spell_name(column.name), _score_name(column.name, stems)) for column in table.columns]
    for column, cells in find_values(schema, [table], question).items():
        names_row = is_label_column(table.name, column.name)
        texts += [(cell, 1.25 if names_row else 1.0) for cell in cells if isinstance(cell, str)]
    for text, weight in texts:
        for word in sorted(_stem_words(split_words(text)) & stems - _FUNCTION_WORDS):
            weights[word] = max(weights[word], weight)
    return weights


def _choose_spelling(cells: Sequence[Cell], question: str) -> Cell:
    """Return the cell that the question spells most exactly, among cells with the same words such as `A` and `A-`.

    A number must have the question's sign; returns None if that rules out all.
    """
    text = question.casefold()
    signed = [
        cell
        for cell in cells
        if not isinstance(cell, int | float)
        or (cell < 0) == bool(re.search(rf"(?<!\w)-{re.escape(spell_cell(abs(cell)))}(?!\d)", text))
    ]
    exact = [cell for cell in signed if spell_cell(cell).casefold() in text]
    return max(exact, key=lambda cell: len(spell_cell(cell)), default=next(iter(signed), None))


def _stem_words(words: Words) -> frozenset[str]:
    """Return the set of the words' singular forms."""
    return frozenset(map(make_singular, words))


def _score_name(name: str, stems: frozenset[str]) -> float:
    """Return the share of a name's words that the question has."""
    words = _stem_words(split_words(spell_name(name)))
    return len(words & stems) / len(words) if words else 0.0


@lru_cache(maxsize=8192)
def _index_values(schema: Schema, name: str) -> dict[Words, list[tuple[Column, list[Cell]]]]:
    """Map the words of each short cell of the table `name` to the columns that hold it, with its spellings there."""
    index: dict[Words, list[tuple[Column, list[Cell]]]] = defaultdict(list)
    table = schema.tables[name]
    remote = read_server_values(schema.file, name) if schema.is_server and schema.reading.is_full else {}
    for column in table.columns:
        cells = [] if column.kind == "flag" or column.has_times else list(column.cells)
        cells += column.placeholders
        if table.size > len(cells) and column.kind == "text":
            cells += _read_distinct(schema, column)
        if column.kind in ("text", "other"):
            cells += remote.get(column.name, [])
        spellings: dict[Words, list[Cell]] = defaultdict(list)
        for cell in filter(is_nameable, dict.fromkeys(cells)):
            spellings[split_words(spell_cell(cell))].append(cell)
        for words, same in spellings.items():
            index[words].append((column, same))
    return dict(index)


def _read_distinct(schema: Schema, column: Column) -> list[Cell]:
    """Return up to `INDEXED_VALUES` distinct short cells from a column's leading rows; none if the query fails."""
    source = quote_name(column.table)
    if schema.file != schema.source and read_manifest(schema.file):
        source += " NOT INDEXED"  # a copy's own indexes must not change which cells lead
    leading = f"SELECT {quote_name(column.name)} AS cell FROM {source} LIMIT {INDEXED_ROWS}"
    query = f"SELECT DISTINCT cell FROM ({leading}) WHERE length(cell) <= {MAX_VALUE_CHARS} LIMIT {INDEXED_VALUES}"
    with schema.open() as database, suppress(SqlError):  # a cell beyond the sandbox's limit
        return [cell for (cell,) in database.query(query, READ_LIMITS)]
    return []
