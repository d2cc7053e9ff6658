"""Generation of checked queries and their questions from an agent's tables. SQLite decides if a query is usable."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import lru_cache

import numpy as np

from symphony_fl.data.errors import DataError
from symphony_fl.data.partitions import partition_rows
from symphony_fl.learning.executors.sql_guard import SqlError
from symphony_fl.learning.skills.base import is_reserved
from symphony_fl.learning.skills.datasets.row_sets import Partition
from symphony_fl.sources.databases.linking import describe_tables
from symphony_fl.sources.databases.names import contains_words, split_words
from symphony_fl.sources.databases.phrases import Phraser
from symphony_fl.sources.databases.queries import ComposedQuery, Query
from symphony_fl.sources.databases.schema import Schema
from symphony_fl.sources.databases.scoring import LIMITS
from symphony_fl.sources.databases.shapes import PRIORS, SHAPES, NoQuery, QueryBuilder, choose

MAX_QUERY_CHARS = 240
_DRAWS = 2000  # of a query before its shape counts as impossible; most fail before they are run
_RUNS = 60  # of the drawn queries
_PROBE_DRAWS = 200  # within which an agent's tables must give a query of a shape
_P_SKIP_VIEW = 0.75  # so that most questions are about tables
_P_COMPOSE_UNLINKED = 0.5  # probability that the grammar writes the question about a table without links


@dataclass(frozen=True)
class Draft:
    """A checked query and a question that asks for it."""

    schema: Schema
    shape: str
    query: Query | ComposedQuery
    question: str

    def to_row(self) -> dict[str, str]:
        """Return the draft as a row like those of a questions file, with the schema text for its prompt in `tables`."""
        anchor = self.schema.tables[self.query.table].columns[:1]
        return {
            "tables": describe_tables(self.schema, self.question, required=[*anchor, *self.query.columns]),
            "question": self.question,
            "sql": self.query.to_sql(),
            "result": "[]",
            "database": str(self.schema.source),
            "shape": self.shape,
        }


@dataclass(frozen=True)
class Generator:
    """Queries of some shapes about some tables of a database."""

    schema: Schema
    tables: tuple[str, ...]
    shapes: tuple[str, ...]

    @property
    def priors(self) -> dict[str, float]:
        """The relative frequency of each shape."""
        from symphony_fl.sources.databases.grammar.requests import FORMS  # loads sqlglot

        is_composed = self.schema.reading.composes and self.schema.links
        return {shape: sum(forms.values()) for shape, forms in FORMS.items()} if is_composed else PRIORS

    def draw(self, rng: np.random.Generator, shape: str) -> Draft:
        """Generate a training query of a shape (a key of `SHAPES`), never one reserved for evaluation.

        Falls back on the fixed query of `probe`, and raises DataError if there is none.
        """
        if (draft := self.find(rng, shape, _is_trainable) or self.probe(shape)) is None:
            raise DataError(
                f"found no query of the shape {shape!r}; list the other shapes in tasks.rows.shapes"
            )
        return draft

    def probe(self, shape: str) -> Draft | None:
        """Return the same query of a shape at every call, or None if such queries are rare or impossible."""
        return self.find(np.random.default_rng(0), shape, _is_trainable, _PROBE_DRAWS)

    def find(
        self, rng: np.random.Generator, shape: str, accepts: Callable[[str], bool], draws: int = _DRAWS
    ) -> Draft | None:
        """Draw random queries of a shape until one passes, and return it with a question; None after `draws` tries.

        `accepts` must hold for its SQL, and its result must be non-empty and independent of ties. At most `_RUNS`
        queries are run.
        """
        runs = 0
        for _ in range(draws):
            query: Query | ComposedQuery
            try:
                table = choose(rng, self.tables)
                is_view = self.schema.reading.composes and self.schema.tables[table].is_view
                if is_view and rng.random() < _P_SKIP_VIEW:
                    continue
                question = ""
                # The grammar needs a noun for the rows, and people mostly look values up in a table without links.
                can_compose = self.schema.reading.composes and re.match(r"[^\W\d_]{3}\D*$", table)
                if can_compose and (self.schema.graph[table] or rng.random() < _P_COMPOSE_UNLINKED):
                    question, query, *variants = self._compose(rng, table, shape)
                else:
                    query = SHAPES[shape](QueryBuilder(self.schema, self.schema.tables[table], rng))
                    variants = list(map(query.to_sql, ("ASC", "DESC") if query.direction else ("",)))
            except NoQuery:
                continue
            if len(sql := query.to_sql()) > MAX_QUERY_CHARS or not accepts(sql):
                continue
            if self._is_informative(variants):
                question = Phraser(self.schema, query, rng).write() if isinstance(query, Query) else question
                return Draft(self.schema, shape, query, question)
            if (runs := runs + 1) == _RUNS:
                break
        return None

    def _compose(self, rng: np.random.Generator, table: str, shape: str) -> tuple[str, ComposedQuery, str]:
        """Draw a question of the grammar, its query, and that as plain SQL. Raises NoQuery."""
        from sqlglot import exp, parse_one

        from symphony_fl.sources.databases.grammar.business import BUSINESS_FORMS
        from symphony_fl.sources.databases.grammar.requests import compose_request
        from symphony_fl.sources.databases.resolver import resolve_query

        question, sql = compose_request(self.schema, table, shape, rng, BUSINESS_FORMS)
        tree = parse_one(sql, read="sqlite")
        resolved = resolve_query(self.schema, sql)
        literals = [one.name for one in tree.find_all(exp.Literal) if isinstance(one.parent, exp.Predicate)]
        # A writer need not state a value that the question only implies, such as a flag's 1.
        values = tuple(one for one in literals if contains_words(split_words(question), split_words(one)))
        anchors = [self.schema.tables[one.name].columns[0] for one in tree.find_all(exp.Table)]
        return question, ComposedQuery(table, sql, (*anchors, *resolved.columns), values), resolved.sql

    def _is_informative(self, variants: Sequence[str]) -> bool:
        """Return whether a query's variants all give the same result, which is more than NULLs or a lone 0."""
        try:
            with self.schema.open() as database:
                rows, *others = (database.query(self.schema.limit_rows(sql), LIMITS) for sql in variants)
        except SqlError:
            return False
        has_values = any(cell is not None for row in rows for cell in row) and rows != [(0,)]
        return has_values and all(other == rows for other in others)


@lru_cache(maxsize=256)
def divide_database(schema: Schema, shapes: tuple[str, ...], partition: Partition) -> list[Generator]:
    """Return a query generator per agent, or a single one for all, limited to the shapes that its tables allow.

    A `column` partition divides the shapes or, by `table`, the groups of linked tables. Raises DataError.
    """
    tables = tuple(name for name, table in schema.tables.items() if table.size)
    whole = Generator(schema, tables, shapes)
    if partition.method != "column":
        return [_limit_shapes(whole)]
    if partition.column == "table":
        groups = partition_rows([schema.groups[name][0] for name in tables], partition.agents, "column")
        return [
            _limit_shapes(replace(whole, tables=tuple(tables[index] for index in group))) for group in groups
        ]
    shapes = _limit_shapes(whole).shapes
    if len(shapes) < partition.agents:
        raise DataError(f"has queries of {len(shapes)} shapes, too few for {partition.agents} agents")
    return [replace(whole, shapes=shapes[agent :: partition.agents]) for agent in range(partition.agents)]


def _limit_shapes(generator: Generator) -> Generator:
    """Return a generator of only those shapes for which the tables yield a query. Raises DataError if none does."""
    possible = list(filter(generator.probe, generator.shapes))
    if not possible:
        raise DataError(
            f"has no table with rows that allow queries of the shapes {', '.join(generator.shapes)}"
        )
    return replace(generator, shapes=tuple(possible))


def _is_trainable(sql: str) -> bool:
    """Return whether a query is outside the tenth that is held out for evaluation, by the hash of its text."""
    return not is_reserved(sql)
