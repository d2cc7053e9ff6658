"""Spider and BIRD as their authors publish them, made into one folder of Spider's layout (``spider.py``).

    Spider   train_spider.json and train_others.json, dev.json; tables.json; database/<db_id>/<db_id>.sqlite
    BIRD     train.json, dev.json (or mini_dev_sqlite.json); train_tables.json, dev_tables.json; train_databases/,
             dev_databases/. Its queries are called SQL; a question's hint (``evidence``) is asked along.

Every gold query is run once, here. Rows whose query gives no result in time are left out, by reason; a query that
depends on the day it is asked (``date('now')``) is among them.
"""

from __future__ import annotations

import json
import os
import shutil
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from symphony_fl.learning.executors.sql import hold_files
from symphony_fl.learning.executors.sql_guard import SqlError
from symphony_fl.learning.skills.base import SkillError
from symphony_fl.learning.skills.datasets.prepared import Split, described
from symphony_fl.sources.databases.benchmarks.spider import judged_level, read_headers
from symphony_fl.sources.rows.benchmarks.loaders import Row, read_file
from symphony_fl.sources.rows.benchmarks.published import some


@dataclass(frozen=True)
class Part:
    """One split: its files of rows (those that are there), of tables, and its folder of databases."""

    rows: tuple[str, ...]
    tables: str
    databases: str


PUBLISHED: dict[str, dict[str, Part]] = {
    "spider": {
        "train": Part(("train_spider.json", "train_others.json"), "tables.json", "database"),
        "dev": Part(("dev.json",), "tables.json", "database"),
    },
    "bird": {
        "train": Part(("train.json",), "train_tables.json", "train_databases"),
        "dev": Part(("dev.json", "mini_dev_sqlite.json"), "dev_tables.json", "dev_databases"),
    },
}


def prepare(name: str, source: Path, folder: Path, most: int) -> dict[str, Split]:
    """Convert the Spider or BIRD splits in ``source`` to Spider's layout in ``folder``, and return their manifests.

    ``most`` caps the rows per split (0: all), and rows whose query fails to run are dropped. Databases are hard-linked
    where the file system can, else copied.

    Raises
    ------
    SkillError
        No split is there with its tables and databases, or a file is not of the data set's format.
    """
    splits: dict[str, Split] = {}
    tables: dict[str, Row] = {}
    for split, part in PUBLISHED[name].items():
        files = [source / file for file in part.rows if (source / file).is_file()]
        if not files:
            continue
        for needed in (part.tables, part.databases):
            if not (source / needed).exists():
                raise SkillError(f"folder {source}: contains {files[0].name}, but {needed} is missing")
        headers = read_headers(source / part.tables)
        tables |= {entry["db_id"]: entry for entry in read_file(source / part.tables)}
        rows = [_convert_row(row, file) for file in files for row in read_file(file)]
        chosen = some(rows, most, lambda row: row["question"])
        left_out = Counter({"beyond --most": len(rows) - len(chosen)})
        valid = _filter_runnable(chosen, source / part.databases, headers, left_out)
        if not valid:
            raise SkillError(f"{files[0]}: no row can be scored: {dict(left_out)}")
        (folder / f"{split}.json").write_text(json.dumps(valid, ensure_ascii=False, indent=1), "utf-8")
        for database in sorted({row["db_id"] for row in valid}):
            _link(source / part.databases / _file(database), folder / "database" / _file(database))
        splits[split] = Split(len(valid), +left_out, {})
    if not splits:
        expected = ", ".join(part.rows[0] for part in PUBLISHED[name].values())
        raise SkillError(f"folder {source}: no files of {name} in it; expected {expected}")
    (folder / "tables.json").write_text(json.dumps(list(tables.values()), ensure_ascii=False), "utf-8")
    return {split: _attach_files(folder, split, one) for split, one in splits.items()}


def _convert_row(row: Row, file: Path) -> Row:
    """Return a Spider or BIRD row's db_id, question (with any hint) and query. Raises SkillError if one is empty."""
    query = row.get("query", row.get("SQL"))
    texts = {"db_id": row.get("db_id"), "question": row.get("question"), "query": query}
    for field, text in texts.items():
        if not isinstance(text, str) or not text.strip():
            raise SkillError(f"{file}: a row's {field} must be text, got {str(text)[:40]!r}")
    hint = " ".join(str(row.get("evidence") or "").split())
    asked = " ".join(str(texts["question"]).split())
    return texts | {"question": f"{asked} (Hint: {hint})" if hint else asked}


def _filter_runnable(
    rows: list[Row], databases: Path, headers: Mapping[str, str], left_out: Counter[str]
) -> list[Row]:
    """Return the rows whose query runs, with their difficulty. Count the others in ``left_out``."""
    named = [
        name for name in dict.fromkeys(row["db_id"] for row in rows) if name in headers
    ]  # lead to no other folder
    present = {name for name in named if (databases / _file(name)).is_file()}
    hold_files(databases / _file(name) for name in sorted(present))
    valid = []
    for row in sorted(rows, key=lambda row: row["db_id"]):
        if row["db_id"] not in present:
            left_out["database missing"] += 1
            continue
        try:
            level = judged_level(databases / _file(row["db_id"]), row["query"])
        except SqlError as error:
            left_out[f"query {error.reason}"] += 1
            continue
        valid.append(row | {"level": level})
    return valid


def _file(database: str) -> str:
    """Return a database's path relative to Spider's `database` folder."""
    return f"{database}/{database}.sqlite"


def _link(source: Path, target: Path) -> None:
    """Hard-link or else copy `source` to `target`, creating its folder. An existing target is left as it is."""
    target.parent.mkdir(parents=True, exist_ok=True)
    if target.exists():
        return
    try:
        os.link(source.resolve(), target)
    except OSError:  # another file system
        shutil.copyfile(source, target)


def _attach_files(folder: Path, split: str, counts: Split) -> Split:
    """Return `counts` with the sizes and digests of the split's rows, `tables.json` and the databases it uses."""
    used = {row["db_id"] for row in json.loads((folder / f"{split}.json").read_text("utf-8"))}
    names = [f"{split}.json", "tables.json", *(f"database/{_file(name)}" for name in used)]
    return Split(counts.rows, counts.left_out, described(folder, names))
