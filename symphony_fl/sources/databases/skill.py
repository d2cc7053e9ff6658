"""A skill defined by an SQLite database: answer a question with a query, which is judged by running it.

Levels 1 to 8 are the shapes of generated queries, and level 9 holds the owner's own questions.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, replace
from functools import cached_property, lru_cache
from itertools import cycle, islice
from pathlib import Path
from statistics import fmean
from typing import Any

import numpy as np

from symphony_fl.data.errors import DataError
from symphony_fl.data.examples import Example
from symphony_fl.data.tables import Table
from symphony_fl.data.templates import parse_template
from symphony_fl.learning.skills.base import CONTROL, SkillError, Task, Vote, check_difficulty, is_reserved
from symphony_fl.learning.skills.datasets.prompt_answer import Progress, PromptAnswer, QueryResult
from symphony_fl.learning.skills.datasets.row_sets import Partition, RowSet, RowSource, split_rows
from symphony_fl.sources.databases.answers import run_query
from symphony_fl.sources.databases.benchmarks.text2sql import extract_query
from symphony_fl.sources.databases.control import load_control
from symphony_fl.sources.databases.files import stamp_database
from symphony_fl.sources.databases.generator import Draft, Generator, divide_database
from symphony_fl.sources.databases.invented import invent_database
from symphony_fl.sources.databases.linking import describe_tables
from symphony_fl.sources.databases.questions import build_row_set, load_questions, read_scope
from symphony_fl.sources.databases.reading import DEFAULT_READING, Reading
from symphony_fl.sources.databases.results import describe_result
from symphony_fl.sources.databases.schema import Schema, load_schema
from symphony_fl.sources.databases.scoring import Expected, score_execution, score_query
from symphony_fl.sources.databases.shapes import SHAPES
from symphony_fl.sources.databases.snapshots import locate_database

TEMPLATE = "Write an SQLite query.\nTables: {tables}\nQuestion: {question}"
OWN_WRITER = "self"
LEVELS = {shape: level for level, shape in enumerate(SHAPES, start=1)}
OWNER_LEVEL = len(SHAPES) + 1
SAMPLED_TASKS = 64  # that stand for the generated ones in checks and estimates
_STREAM = 0x53514C  # separates this random stream from others of the same seed


def choose_template(*, chat: bool) -> str:
    """Return the default prompt template. Unless prompts use the model's `chat` template, it ends with "SQL:"."""
    return TEMPLATE if chat else f"{TEMPLATE}\nSQL:"


@dataclass(frozen=True)
class DatabaseSkill(PromptAnswer):
    """Questions about a database. Its rows are the owner's `questions`, or else a sample of generated ones.

    `prompt` and `answer` name columns of `questions` and `test`. `shapes` limits the generated queries.
    With `invents_cells`, these concern a copy with made-up cells.
    """

    template: str = TEMPLATE
    _: KW_ONLY
    questions: str = ""
    shapes: tuple[str, ...] = ()
    reading: Reading = DEFAULT_READING
    candidates: int = 0
    invents_cells: bool = False
    reads_source = True
    fixed_options = ("metric", "template")

    @property
    def difficulties(self) -> range:
        """The levels: one per query shape, then `OWNER_LEVEL` for the rows of the `questions` file."""
        return range(1, OWNER_LEVEL + 1)

    @property
    def schema(self) -> Schema:
        """The schema of the agent's database, read again if the file has changed. Raises SkillError."""
        self._require_path()
        with self._naming_errors():
            return load_schema(self.path, self.reading)

    @cached_property
    def generator(self) -> Generator:
        """The generator of this agent's tables and shapes. Raises SkillError."""
        with self._naming_errors(f"{self.path}: "):
            schema = invent_database(self.schema) if self.invents_cells else self.schema
            shares = divide_database(schema, self.shapes or tuple(SHAPES), self.partition)
        return shares[self.agent % len(shares)]

    def load_rows(self, progress: Progress | None = None) -> RowSet:
        """Read the `questions` file, or else generate `SAMPLED_TASKS` questions. Raises SkillError."""
        if self.questions:
            self._require_path()
            return self._load(self.questions, self.split, progress, deduplicate=True)
        return _sample_rows(self.generator, self.template)

    @cached_property
    def own_rows(self) -> np.ndarray:
        """Indices of the rows that this agent trains on: with a database per agent, the questions about its own."""
        if not self.questions:
            return np.arange(len(self._rows.examples))
        with self._naming_errors(f"{self.questions}: "):
            (rows,) = split_rows(self._rows, self._test, Partition(), self._validation_hashes)
        agents = len(self.files) or self.partition.agents
        owners = {
            file if "://" in file else str(Path(file).expanduser()): agent
            for agent, file in enumerate(self.files)
        }
        databases = self._rows.list_values("database")
        owner_R = np.array([owners.get(databases[row], index % agents) for index, row in enumerate(rows)])
        share: np.ndarray = rows[owner_R == self.agent % agents]
        return share

    @cached_property
    def validation_tasks(self) -> tuple[Task, ...]:
        """Rows of the `questions` file, or else control questions. Generated ones cannot show a loss on real ones."""
        if self.validation and self.questions and (tasks := self._select_validation_tasks()):
            return tasks
        return (
            tuple(self._list_control_tasks()[: self.validation])
            if self.validation and self.reading.composes
            else ()
        )

    def _list_control_tasks(self) -> list[Task]:
        file, queries = load_control()
        schema = load_schema(file, self._choose_reading(CONTROL))
        tasks = []
        for question, sql in queries.items():
            prompt = self._render(describe_tables(schema, question), question)
            row = {"database": str(file), "question": question, "result": "[]"}
            tasks.append(
                Task(self.name, prompt, sql, OWNER_LEVEL, CONTROL, Example(0, prompt, (), (sql,), row))
            )
        return tasks

    def invent_tasks(self, count: int) -> list[Task]:
        """Return generated questions about the control database. They depend on no member's data."""
        schema = load_schema(load_control()[0], self._choose_reading(CONTROL))
        (generator,) = divide_database(schema, tuple(SHAPES), Partition())
        rng = np.random.default_rng(_STREAM)
        shapes = islice(cycle(generator.shapes), count)
        return [self.build_task(generator.draw(rng, shape)) for shape in shapes]

    def _choose_reading(self, origin: str) -> Reading:
        """Return the reading of a task's database. The owner's exclusions do not concern the control questions."""
        return replace(self.reading, exclude=(), foreign_keys=()) if origin == CONTROL else self.reading

    @cached_property
    def _levels(self) -> np.ndarray:
        """Each row's level: `OWNER_LEVEL` for the `questions` file, or else that of its query's shape."""
        if self.questions:
            return np.full(len(self._rows.examples), OWNER_LEVEL)
        return np.array([LEVELS[shape] for shape in self._rows.list_values("shape")])

    @property
    def has_questions(self) -> bool:
        """Whether this agent has training rows from the `questions` file."""
        return bool(self.questions and len(self.own_rows))

    @cached_property
    def share_with_sql(self) -> float:
        """The share of this agent's rows from the `questions` file that have SQL as a target; 0 without any."""
        answers = self._rows.list_values("") if self.has_questions else []
        return fmean(bool(answers[row]) for row in self.own_rows) if answers else 0.0

    def weigh_levels(self) -> dict[int, float]:
        """Return each level's prior: 1 for `OWNER_LEVEL` if `has_questions`, else equal over the agent's shapes."""
        levels = [OWNER_LEVEL] if self.has_questions else [LEVELS[shape] for shape in self.generator.shapes]
        return dict.fromkeys(levels, 1 / len(levels))

    def generate(self, rng: np.random.Generator, difficulty: int | None = None) -> Task:
        """Draw a given question at `OWNER_LEVEL`, or else generate one. The default level is one of `weigh_levels`."""
        if difficulty is None:
            difficulty = int(rng.choice(list(self.weigh_levels())))
        check_difficulty(self.difficulties, difficulty, self.name)
        if difficulty == OWNER_LEVEL and self.has_questions:
            return self.get_task(int(rng.choice(self.own_rows)))
        return self.build_task(self.draw_draft(rng, difficulty))

    def draw_draft(self, rng: np.random.Generator, level: int) -> Draft:
        """Generate a training query of a level's shape, or of another if the agent lacks it. Raises SkillError."""
        shapes = [shape for shape in self.generator.shapes if LEVELS[shape] == level] or self.generator.shapes
        with self._naming_errors(f"{self.path}: "):
            return self.generator.draw(rng, shapes[rng.integers(len(shapes))])

    def build_task(self, draft: Draft, origin: str = "generated") -> Task:
        """Return a generated query and its question as a task."""
        row = draft.to_row()
        prompt = self._render(row["tables"], row["question"])
        example = Example(0, prompt, (), (row["sql"],), row)
        return Task(self.name, prompt, row["sql"], LEVELS[draft.shape], origin, example)

    def draw_held_out(self, rng: np.random.Generator, count: int) -> list[Task]:
        """Return all test data, or else up to `count` held-out tasks: rows of `questions`, or else generated ones."""
        if self.test:
            return self.test_tasks()
        if self.questions and (tasks := self._draw_reserved(rng, count)):
            return tasks
        generators = tuple(part.generator for part in self.list_parts())
        with self._naming_errors(f"{self.path}: "):
            return list(map(self.build_task, _draw_reserved(generators, count, int(rng.integers(2**32)))))

    def locate(self, example: Example) -> str:
        """Return the file row of a given question for a message, such as "row 12"; empty for a generated one."""
        rows = self._test or (self._rows if self.questions else None)
        return rows.examples.locate_row(example.number) if rows and example.number else ""

    def is_held_out(self, prompt: str) -> bool:
        """Return whether a prompt must never be trained on. The generator avoids reserved queries by itself."""
        is_given = self._test is not None or (self.questions and self._rows.find(prompt))
        return bool(is_given) and super().is_held_out(prompt)

    def request_row(self, text: str, row: Mapping[str, Any], folder: Path) -> Task | None:
        """Return the task for a question whose row names its tables, as a row of a test file can. Raises RowError."""
        scope = read_scope(row, self.schema, folder)
        return self.request(text, scope) if scope else None

    def request(self, text: str, scope: Sequence[str] = ()) -> Task:
        """Return a task without an answer for a user's question, showing the tables `scope` or the relevant ones."""
        question = " ".join(self.extract_input(text).split())
        prompt = self._render(describe_tables(self.schema, question, scope), question)
        row = {
            "database": self.path,
            "question": question,
            "result": "[]",
        }  # the registered skill may be another agent's
        return Task(self.name, prompt, "", origin="requested", example=Example(0, prompt, (), (), row))

    def describe_answer(self, answer: str) -> str:
        """Run a query, and return its first rows or its failure."""
        with self._naming_errors():
            return describe_result(self.schema, answer)

    def run_answer(self, answer: str) -> QueryResult:
        """Run a query on the live data. Raises SqlError, or SkillError if the server is unavailable."""
        with self._naming_errors():
            return run_query(self.schema, extract_query(answer))

    def stamp_source(self) -> str:
        """Return a text that changes with the database, or with a server's snapshot."""
        return f"{self.path} {stamp_database(locate_database(self.schema.source, self.reading))}"

    def extract_input(self, prompt: str) -> str:
        """Return the question within a prompt of the template, or any other text unchanged."""
        before, separator, after = parse_template(self.template).literals
        is_prompt = prompt.startswith(before) and separator in prompt
        return prompt.rpartition(separator)[2].removesuffix(after) if is_prompt else prompt

    def verify(self, task: Task, completion: str) -> float:
        """Run the completion's query, and return 1 if it has the expected result, and not by luck; else 0."""
        return score_query(*self._read_queries(task, completion))

    def _read_queries(self, task: Task, completion: str) -> tuple[Expected, str]:
        """Return the expectation and the completion's query. With `candidates`, short forms are completed."""
        expected = self.find_expected(task)
        query = extract_query(completion)
        if not self.candidates:
            return expected, query
        from symphony_fl.sources.databases.resolver import resolve_query  # loads sqlglot

        if expected.is_generated:
            expected = replace(expected, sql=resolve_query(expected.schema, expected.sql).sql)
        return expected, resolve_query(expected.schema, query).sql

    def build_vote(self, task: Task) -> Vote | None:
        """Return a vote among `candidates` queries, by their results on the task's database."""
        if not self.candidates:
            return None
        from symphony_fl.sources.databases.voting import QueryVote  # loads sqlglot

        expected = self.find_expected(task)
        is_live = task.origin == "requested" or not expected.is_generated
        return QueryVote(self.candidates, expected.schema, expected.question, task.prompt, is_live)

    def score(
        self,
        tasks: Sequence[Task],
        texts: Sequence[str],
        completion_ids: Sequence[list[int]] | None = None,
        step: int = 0,
    ) -> tuple[list[float], list[float]]:
        """Return the rewards, and the accuracies, which judge people's questions on the real data alone."""
        rewards, scores = super().score(tasks, texts, completion_ids, step)
        return rewards, [
            score_execution(*self._read_queries(task, text)) if task.difficulty == OWNER_LEVEL else score
            for task, text, score in zip(tasks, texts, scores, strict=True)
        ]

    def find_expected(self, task: Task) -> Expected:
        """Return a task's database, question and expected query or result."""
        is_generated = task.difficulty != OWNER_LEVEL
        if task.example is None:
            schema = self.generator.schema if self.invents_cells and is_generated else self.schema
            return Expected(schema, self.extract_input(task.prompt), task.answer, is_generated=is_generated)
        row = task.example.columns
        with self._naming_errors():
            schema = load_schema(row["database"], self._choose_reading(task.origin))
        return Expected(
            schema, row["question"], task.answer, tuple(map(tuple, json.loads(row["result"]))), is_generated
        )

    def _render(self, tables: str, question: str) -> str:
        """Fill the prompt template with the schema text `tables` and the question."""
        return parse_template(self.template).render([tables, question])

    def _make_task(self, example: Example, level: int = OWNER_LEVEL) -> Task:
        """Build a row's task, by default at the level of the `questions` file's rows."""
        return super()._make_task(example, level)

    def _load(self, path: str, split: str, progress: Progress | None, *, deduplicate: bool) -> RowSet:
        """Read a table of questions about this skill's databases, ignoring `progress`. Raises SkillError.

        `deduplicate` keeps only the first row with each prompt.
        """
        mapping = self.prompt, self.answer, self.template
        source = RowSource(path, split, self.config, *mapping, self.metric, deduplicate)
        with self._naming_errors():
            return load_questions(source, self.files or list(filter(None, [self.source])), self.reading)


@lru_cache(maxsize=64)
def _sample_rows(generator: Generator, template: str) -> RowSet:
    """Generate `SAMPLED_TASKS` training questions with a fixed seed, shape by shape, without duplicates."""
    rng = np.random.default_rng(_STREAM)
    shapes = generator.shapes
    table = Table(str(generator.schema.source))
    try:
        drafts = [generator.draw(rng, shapes[index % len(shapes)]) for index in range(SAMPLED_TASKS)]
    except DataError as error:
        raise SkillError(f"{table.source}: {error}") from None
    table.extend(enumerate((draft.to_row() for draft in drafts), start=1))
    rows = build_row_set(table, template, deduplicate=True)
    rows.examples.skipped = []  # these rows are not the user's
    return rows


@lru_cache(maxsize=16)
def _draw_reserved(generators: Sequence[Generator], count: int, seed: int) -> list[Draft]:
    """Return up to `count` distinct queries reserved for evaluation, from every agent and shape in turn.

    Raises DataError if there is none.
    """
    rng = np.random.default_rng(seed)
    drafts = {}
    turns = [(generator, shape) for shape in SHAPES for generator in generators if shape in generator.shapes]
    for index in range(count):
        generator, shape = turns[index % len(turns)]
        if (draft := generator.find(rng, shape, is_reserved)) is not None:
            drafts[draft.query.to_sql()] = draft
    if not drafts:
        raise DataError("has too few rows to hold any queries out; name test questions")
    return list(drafts.values())
