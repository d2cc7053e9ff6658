"""Text to SQL: a question about a database, answered by a query and judged by running it.

The Text2SQL task of section 6.1. Judging by the result is the execution accuracy of Yu et al., "Spider",
arXiv 1809.08887.

    Tables: singer(id int, name text, age int)
    Question: How many singers are older than 30?
    SQL: SELECT count(*) FROM singer WHERE age > 30

Two worlds: small generated schemas (tables.py, questions.py) and Spider's databases (spider.py). A query is
right if its result equals the gold query's on every database of the question, and on variants of them
(reward.py). A proposal is one line, ``tables | question | query``. The query's result is computed; that the question
asks for it cannot be checked here.
"""

from __future__ import annotations

import logging
import re
from collections.abc import Sequence
from contextlib import ExitStack
from dataclasses import dataclass, replace
from typing import Protocol

import numpy as np

from symphony_fl.learning.executors.sql import Database, break_ties, is_ordered, parse, same_result
from symphony_fl.learning.executors.sql_guard import Row, SqlError, SqlLimits
from symphony_fl.learning.skills.base import (
    After,
    ProposalError,
    ProposalReason,
    SkillError,
    Task,
    draw_difficulty,
)
from symphony_fl.learning.skills.text import BLANK, answer_block, answer_line, question_of
from symphony_fl.sources.databases.benchmarks.questions import SHOTS, Question, draw_question
from symphony_fl.sources.databases.benchmarks.tables import (
    HEADER_CHARS,
    SchemaError,
    parse_schema,
    schema_text,
    scripts,
)
from symphony_fl.sources.databases.reward import agrees, agrees_on_variants

_LOG = logging.getLogger(__name__)

QUESTION_CHARS = range(8, 201)
QUERY_CHARS = 240  # some 80 tokens
_LIMITS = SqlLimits()  # of a completion, and of a gold query first
GOLD_LIMITS = SqlLimits(seconds=5.0, query_chars=20_000, rows=50_000, result_bytes=4_000_000)
_LARGE_LIMITS = replace(_LIMITS, rows=GOLD_LIMITS.rows, result_bytes=GOLD_LIMITS.result_bytes)
_LEVELS = {
    1: "columns and conditions of one table",
    2: "one table with an aggregate, GROUP BY, ORDER BY, LIMIT or DISTINCT",
    3: "a join, a subquery, HAVING or a set operation",
}
_REASONS: dict[str, ProposalReason] = {
    "forbidden": "refused",
    "too_long": "too_long",
    "too_large": "too_long",
}
_QUERY = re.compile(r"(^|[\n:`]|sql)\s*((?:SELECT|WITH)\b.*)", re.IGNORECASE | re.DOTALL)
_EXAMPLES = (
    "Tables: dog(id int, name text, age int)\nQuestion: List the name of each dog with age above 3.\n"
    "SQL: SELECT name FROM dog WHERE age > 3\n\n"
    "Tables: city(id int, name text, people int)\nQuestion: How many cities are there?\n"
    "SQL: SELECT count(*) FROM city\n\n"
    "Tables: club(id int, name text, fee int); member(id int, club_id int, name text, age int)\n"
    "Question: Give the name of the members whose club has fee above 20.\n"
    "SQL: SELECT member.name FROM member JOIN club ON member.club_id = club.id WHERE club.fee > 20\n\n"
)


class World(Protocol):
    """Where questions and databases come from."""

    def draw(self, rng: np.random.Generator, difficulty: int) -> Question:
        """Draw a schema, a question and its gold query of this difficulty, 1 to 3."""
        ...

    def header(self, text: str) -> str:
        """Return the canonical schema line (the text after `Tables:`) for a proposal's first field.

        Raises
        ------
        SchemaError
            The field names no valid schema.
        """
        ...

    def shots(self, difficulty: int) -> Sequence[Question]:
        """Return the proposer's few-shot examples, which precede known tasks."""
        ...

    def databases(self, header: str, gold: str) -> list[Database]:
        """Open the databases on which a query is compared with ``gold``. The caller closes them.

        Raises
        ------
        SchemaError
            No such header.
        SqlError
            ``gold`` cannot be parsed.
        """
        ...


class GeneratedWorld:
    """Small schemas on one line, and several databases made up for every question."""

    def draw(self, rng: np.random.Generator, difficulty: int) -> Question:
        return draw_question(rng, difficulty)

    def header(self, text: str) -> str:
        """Parse a one-line schema and return it in canonical form. Raises SchemaError if it is invalid."""
        return schema_text(parse_schema(text))

    def shots(self, difficulty: int) -> Sequence[Question]:
        return SHOTS[difficulty]

    def databases(self, header: str, gold: str) -> list[Database]:
        """Generate databases of the schema `header`, using the `gold` query's constants. The caller closes them."""
        return [Database.from_script(script) for script in scripts(parse_schema(header), gold)]


@dataclass(frozen=True)
class Text2SQL:
    """A skill that answers questions with SQL queries, judged by running them on the databases of ``world``."""

    name: str
    world: World
    examples: str = _EXAMPLES
    difficulties: range = range(1, 4)
    max_new_tokens: int = 96

    # a query may have several lines; a chat model writes a fenced block
    stop = (After("```", "```"), "\nTables:")
    proposal_stop = ("\n",)
    proposal_tokens = 192

    @property
    def computes_answer(self) -> bool:
        """False: a proposal includes its own gold query, and nothing checks that it answers the question."""
        return False

    def generate(self, rng: np.random.Generator, difficulty: int | None = None) -> Task:
        level = draw_difficulty(rng, self.difficulties, difficulty, self.name)
        return self.task(self.world.draw(rng, level), level)

    def task(self, question: Question, difficulty: int, origin: str = "generated") -> Task:
        """Build a question's task: a few-shot prompt with its schema, and the gold query as the answer."""
        asked = f"Tables: {question.header}\nQuestion: {question.question}\nSQL:"
        return Task(self.name, self.examples + asked, question.query, difficulty, origin)

    def verify(self, task: Task, completion: str) -> float:
        """Return 1 if the query in the completion's first block has the gold query's results, else 0.

        A failing gold query is logged and scores 0: a busy machine or a changed database must not end a round.
        """
        header = _split_task(task)[0]
        query = extract_query(completion)
        with ExitStack() as stack:
            try:
                databases = [stack.enter_context(each) for each in self.world.databases(header, task.answer)]
                gold = [gold_rows(database, task.answer) for database in databases]
                parse(task.answer)
            except (SchemaError, SqlError) as error:
                _LOG.warning("skill %s: cannot score a task: %s: %.200s", self.name, error, task.answer)
                return 0.0
            try:
                return float(
                    all(
                        agrees(database, task.answer, rows, query, limits)
                        for database, (rows, limits) in zip(databases, gold, strict=True)
                    )
                    and agrees_on_variants(databases[0], task.answer, query, GOLD_LIMITS)
                )
            except SqlError:
                return 0.0

    def chat(self, task: Task) -> list[dict[str, str]]:
        """Return one user message: an instruction, the schema and the question, without the few-shot examples."""
        instruction = (
            "Write one SQLite query that answers the question. Answer with the query and nothing else."
        )
        return [{"role": "user", "content": f"{instruction}{BLANK}{question_of(task.prompt)}"}]

    def propose_prompt(self, examples: Sequence[Task], difficulty: int) -> str:
        """Return a prompt that lists built-in tasks and ``examples`` as `tables | question | query` lines."""
        level = _LEVELS[self._level(difficulty)]
        lines = [f"Write tables, a question about them, and the SQL query that answers it: {level}."]
        shown = [(shot.header, shot.question, shot.query) for shot in self.world.shots(difficulty)]
        for task in examples:
            if task.skill != self.name:
                raise SkillError(f"skill {self.name!r}: the example belongs to skill {task.skill!r}")
            shown.append((*_split_task(task), task.answer))
        lines += [f"Task: {' | '.join(fields)}" for fields in shown]
        return "\n".join([*lines, "Task:"])

    def parse_proposal(self, text: str, difficulty: int) -> Task:
        """Parse a line `tables | question | query` into a task, running the query as a check.

        Raises ProposalError unless it has this difficulty and a deterministic result that depends on the data.
        """
        level = self._level(difficulty)
        fields = answer_line(text).removeprefix("Task:").split("|", 2)
        if len(fields) != 3:
            raise ProposalError("unparsable", "must have the form tables | question | query")
        header, question, query = (field.strip() for field in fields)
        if len(header) > HEADER_CHARS or len(question) > QUESTION_CHARS[-1] or len(query) > QUERY_CHARS:
            raise ProposalError(
                "too_long",
                f"tables, question or query too long: {len(header)}, {len(question)} and {len(query)} characters",
            )
        if len(question) not in QUESTION_CHARS or not question.isprintable():
            raise ProposalError(
                "unparsable", f"the question must be {QUESTION_CHARS[0]} printable characters or more"
            )
        try:
            header = self.world.header(header)
            query_level = difficulty_of(query)
            if query_level != level:
                raise ProposalError(
                    "out_of_bounds", f"the query has difficulty {query_level}, expected {level}"
                )
            self._check_results(header, query)
        except SchemaError as error:
            raise ProposalError("unparsable", str(error)) from None
        except SqlError as error:
            raise ProposalError(_REASONS.get(error.reason, "executor"), str(error)) from None
        return self.task(Question(header, question, query), level, "proposed")

    def _check_results(self, header: str, query: str) -> None:
        """Raise ProposalError or SqlError unless the query's result is deterministic and depends on the data."""
        results: list[list[Row]] = []
        with ExitStack() as stack:
            for database in [stack.enter_context(each) for each in self.world.databases(header, query)]:
                results.append(rows := database.query(query))
                others = [database.query_reversed(query)]
                if rows and is_ordered(query):  # SQLite does not reverse the scan of such a query
                    others += [
                        database.query(break_ties(query, len(rows[0]), way)) for way in ("ASC", "DESC")
                    ]
                if not all(same_result(rows, other, is_ordered(query)) for other in others):
                    raise ProposalError(
                        "non_deterministic", "depends on the order of equal or unordered rows"
                    )
        if not any(results):
            raise ProposalError("trivial", "no rows on any database")
        if len(results) > 1 and all(result == results[0] for result in results):
            raise ProposalError("trivial", "the same rows on every database")

    def _level(self, difficulty: int) -> int:
        """Return the difficulty unchanged. Raises SkillError if it is out of range."""
        if difficulty not in self.difficulties:
            first = self.difficulties[0]
            last = self.difficulties[-1]
            raise SkillError(f"skill {self.name!r}: difficulty {difficulty} is outside {first}..{last}")
        return difficulty


def gold_rows(database: Database, query: str) -> tuple[list[Row], SqlLimits]:
    """Run a trusted gold query and return its rows and the limits for completions compared with it.

    Raises
    ------
    SqlError
        It fails, or exceeds limits that are wider than a completion's.
    """
    try:
        gold = replace(_LIMITS, seconds=GOLD_LIMITS.seconds, query_chars=GOLD_LIMITS.query_chars)
        return database.query(query, gold), _LIMITS
    except SqlError as error:
        if error.reason != "too_large":
            raise
    return database.query(query, GOLD_LIMITS), _LARGE_LIMITS


def extract_query(completion: str) -> str:
    """Extract the query from a completion, without a lead-in (``SQL:``, ``The query is:``) or backticks."""
    block = answer_block(completion)
    match = _QUERY.search(block)
    if match is None:
        return block
    query = match[2]
    if match[1] == "`" and query.count("`") % 2:  # names may have some, too
        query = query.rpartition("`")[0]
    return query.strip()


def difficulty_of(query: str) -> int:
    """Return 3 for a join, subquery, HAVING or set operation, 2 for aggregation, sorting, LIMIT or DISTINCT, else 1.

    Raises
    ------
    SqlError
        It cannot be parsed, or reads no table.
    """
    from sqlglot import exp

    tree = parse(query)
    if not tree.find(exp.Table):
        raise SqlError("invalid", "reads no table")
    several = len(list(tree.find_all(exp.Select))) > 1 or len(list(tree.find_all(exp.Table))) > 1
    if several or tree.find(exp.Join, exp.Having, exp.SetOperation):
        return 3
    return 2 if tree.find(exp.AggFunc, exp.Group, exp.Order, exp.Limit, exp.Distinct, exp.Window) else 1


def _split_task(task: Task) -> tuple[str, str]:
    """Return the schema line and the question from a task's prompt."""
    tables, _, rest = question_of(task.prompt).partition("\nQuestion: ")
    return tables.removeprefix("Tables: "), rest.removesuffix("\nSQL:")


TEXT2SQL = Text2SQL("text2sql", GeneratedWorld())
