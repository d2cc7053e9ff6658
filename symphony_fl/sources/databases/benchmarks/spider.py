"""Spider's questions and databases (Yu et al., arXiv 1809.08887) as a world of the text2sql skill.

A Spider folder holds

    dev.json                        rows with db_id, question, query
    tables.json                     per db_id: table_names_original, column_names_original, column_types, foreign_keys
    database/<db_id>/<db_id>.sqlite

The hub has the rows (`xlangai/spider`) but not the databases, which are always read from the folder. A question is
judged on its database and on variants. Rows whose own query gives no result there (a misspelt column, too many
rows) are dropped on loading, with a warning. Slow ones stay: how long a query takes depends on the machine.
"""

from __future__ import annotations

import json
import logging
import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np

from symphony_fl.learning.executors.sql import Database, hold_files
from symphony_fl.learning.executors.sql_guard import SqlError
from symphony_fl.learning.skills.base import SkillError, Task
from symphony_fl.learning.skills.datasets.sources import Source
from symphony_fl.sources.databases.benchmarks.questions import Question
from symphony_fl.sources.databases.benchmarks.tables import SchemaError
from symphony_fl.sources.databases.benchmarks.text2sql import Text2SQL, difficulty_of, gold_rows
from symphony_fl.sources.rows.benchmarks.text_rows import read_rows

SAMPLE_FOLDER = Path(__file__).parent / "spider_sample"
_LOG = logging.getLogger(__name__)
_TYPES = {"text": "text", "number": "number", "time": "time", "boolean": "boolean", "others": "other"}
_PLAIN_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_DB_ID = re.compile(r"[A-Za-z0-9_]+")


class SpiderWorld:
    """Rows and databases of a Spider folder; read when first asked."""

    def __init__(
        self, folder: Path, rows: str | Path | None = None, split: str = "validation", prepared: bool = False
    ) -> None:
        """Configure the source without reading it.

        ``rows`` is a `.json` file or a hub name; by default the folder's dev.json. ``prepared`` means that `symphony
        data` has already run the queries.
        """
        self.folder = folder
        self._prepared = prepared
        self._source = folder / "dev.json" if rows is None else rows
        self._split = split
        self._headers: dict[str, str] = {}
        self._levels: dict[int, list[Question]] = {}
        self.dropped = 0  # rows that cannot be judged, once the folder is read

    def draw(self, rng: np.random.Generator, difficulty: int) -> Question:
        """Draw a uniformly random question of this difficulty. Raises SkillError if there is none."""
        self._load()
        questions = self._levels.get(difficulty, [])
        if not questions:
            raise SkillError(f"{self.folder}: no question of difficulty {difficulty}")
        return questions[rng.integers(len(questions))]

    def list_questions(self) -> list[tuple[Question, int]]:
        """Return every usable question with its difficulty."""
        self._load()
        return [(question, level) for level, questions in self._levels.items() for question in questions]

    def header(self, text: str) -> str:
        """Return the schema line of the database whose id precedes the first colon. Raises SchemaError if unknown."""
        self._load()
        name = text.partition(":")[0].strip()
        if name not in self._headers:
            raise SchemaError(f"database {name[:60]!r}: not in {self.folder / 'tables.json'}")
        return self._headers[name]

    def shots(self, difficulty: int) -> Sequence[Question]:
        """Return no few-shot examples, since invented tables are in no database. Proposers use `selfplay.examples`."""
        return ()

    def databases(self, header: str, gold: str) -> list[Database]:
        """Open the one Spider database that `header` names, ignoring `gold`. The caller closes it.

        Raises SchemaError if the name is unknown.
        """
        name = self.header(header).partition(":")[0]  # a name of tables.json, so it leads to no other folder
        return [Database.from_file(self._file(name))]

    def _known_levels(self) -> dict[tuple[str, str], int]:
        """Return the difficulties that `symphony data` stored with the rows, by (question, query)."""
        rows = json.loads(Path(self._source).read_text("utf-8"))
        return {(row["question"], row["query"].strip()): row["level"] for row in rows}

    def _level(self, name: str, query: str) -> int:
        """Run a gold query on the database `name` and return its difficulty. Raises SqlError if it is invalid there.

        A timeout or a worker's death is tolerated: busy machines must load the same questions.
        """
        try:
            return judged_level(self._file(name), query)
        except SqlError as error:
            if error.reason not in ("time", "died"):
                raise
        return difficulty_of(query)

    def _file(self, name: str) -> Path:
        """Return the path of the SQLite file of the database with this id."""
        return self.folder / "database" / name / f"{name}.sqlite"

    def difficulties(self) -> range:
        """Return the range of the questions' difficulties.

        Raises
        ------
        SkillError
            As `_load`; or no question can be judged, or none of a difficulty between others.
        """
        self._load()
        levels = sorted(self._levels)
        if not levels or levels != [*range(levels[0], levels[-1] + 1)]:
            raise SkillError(
                f"{self._source}: question difficulties must be consecutive levels within 1 to 3, got {levels}"
            )
        return range(levels[0], levels[-1] + 1)

    def _load(self) -> None:
        """Read the schemas and questions once. Unless prepared, run each gold query and drop those that fail.

        Raises
        ------
        SkillError
            A file is not of Spider's format, or a question is about a database that is unknown or missing.
        """
        if self._levels:
            return
        self._headers = read_headers(self.folder / "tables.json")
        rows = read_rows(self._source, self._split, ("db_id", "question", "query"))
        prepared_levels = self._known_levels() if self._prepared else {}
        for row in rows:
            if row["db_id"] not in self._headers:
                raise SkillError(f"{self._source}: db_id {row['db_id']!r} is not in tables.json")
        try:
            hold_files(self._file(name) for name in dict.fromkeys(row["db_id"] for row in rows))
        except FileNotFoundError as error:
            raise SkillError(f"{self.folder}: {error}") from None
        levels: dict[int, list[Question]] = {}
        drop_counts: Counter[str] = Counter()
        first_error = ""
        for row in rows:
            query = row["query"].strip()
            try:
                level = prepared_levels.get((row["question"], query)) or self._level(row["db_id"], query)
            except SqlError as error:
                drop_counts[error.reason] += 1
                first_error = first_error or f"{error}: {query[:200]}"
                continue
            question = Question(self._headers[row["db_id"]], " ".join(row["question"].split()), query)
            levels.setdefault(level, []).append(question)
        self._levels = levels
        self.dropped = drop_counts.total()
        if drop_counts:
            counts = ", ".join(f"{count} {reason}" for reason, count in drop_counts.most_common())
            message = "%s: %d of %d questions left out (%s), such as: %s"
            _LOG.warning(message, self._source, self.dropped, len(rows), counts, first_error)


def judged_level(file: Path, query: str) -> int:
    """Run a gold query and return its difficulty.

    Raises
    ------
    SqlError
        It gives no result on its database here and now.
    """
    with Database.from_file(file) as database:
        gold_rows(database, query)
    return difficulty_of(query)


@dataclass(frozen=True)
class SpiderSkill(Text2SQL):
    """A `BenchmarkSkill` whose questions and databases are in a folder of Spider's format."""

    world: SpiderWorld

    def load_split(self, source: Source) -> SpiderSkill:
        """Return a copy that loads ``SPLIT.json``. Raises SkillError if a part is missing or of another format.

        If `symphony data` has already run the gold queries, its stored difficulties are reused.
        """
        folder = Path(source.place).expanduser()
        prepared = source.check_prepared()
        for part in (f"{source.split}.json", "tables.json", "database"):
            if not (folder / part).exists():
                raise SkillError(f"folder {folder}: no {part} in it")
        world = SpiderWorld(folder, rows=folder / f"{source.split}.json", prepared=prepared)
        return replace(self, world=world, difficulties=world.difficulties())

    def list_tasks(self, source: Source) -> list[Task]:
        world = self.load_split(source).world
        if world.folder != self.world.folder:
            raise SkillError(f"{str(source)!r}: tasks.sources must name the same folder, for its databases")
        return [self.task(question, level) for question, level in world.list_questions()]


def read_headers(path: Path) -> dict[str, str]:
    """Return each database's header: ``db_id: table(column type, ...); ...; keys a.x = b.y``.

    Raises
    ------
    SkillError
        Not of Spider's format.
    """
    try:
        return {
            entry["db_id"]: _format_header(entry) for entry in json.loads(path.read_text(encoding="utf-8"))
        }
    except (KeyError, IndexError, TypeError, ValueError) as error:
        raise SkillError(f"{path}: not of Spider's format: {type(error).__name__}: {error}") from None


def _format_header(entry: dict[str, Any]) -> str:
    """Format one database of `tables.json` as `db_id: table(column type, ...); ...; keys a.x = b.y`."""
    if not _DB_ID.fullmatch(entry["db_id"]):
        raise ValueError(f"db_id {entry['db_id']!r}: letters, digits and _ only")
    tables = entry["table_names_original"]
    columns = entry["column_names_original"]
    table_columns: list[list[str]] = [[] for _ in tables]
    for (table, column), kind in zip(columns, entry["column_types"], strict=True):
        if table >= 0:  # the first column is *, of no table
            table_columns[table].append(f"{_quote_name(column)} {_TYPES.get(kind, kind)}")
    parts = [
        f"{_quote_name(name)}({', '.join(definitions)})"
        for name, definitions in zip(tables, table_columns, strict=True)
    ]
    keys = [
        " = ".join(f"{_quote_name(tables[columns[i][0]])}.{_quote_name(columns[i][1])}" for i in pair)
        for pair in entry["foreign_keys"]
    ]
    return f"{entry['db_id']}: {'; '.join(parts)}" + (f"; keys {', '.join(keys)}" if keys else "")


def _quote_name(name: str) -> str:
    """Put a name in backticks unless it is a plain identifier."""
    return name if _PLAIN_NAME.fullmatch(name) else f"`{name}`"


_EXAMPLES = (
    "Tables: zoo: animal(id number, name text, age number)\nQuestion: How many animals are older than 3?\n"
    "SQL: SELECT count(*) FROM animal WHERE age > 3\n\n"
)

SPIDER_SAMPLE = SpiderSkill("spider_sample", SpiderWorld(SAMPLE_FOLDER), _EXAMPLES)
"""Questions of our own in Spider's format. A recipe's ``tasks.sources`` names Spider itself."""
