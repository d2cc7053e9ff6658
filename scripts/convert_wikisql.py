"""Write the databases and questions of the scorecard's `wikisql` job to the working directory.

    python scripts/convert_wikisql.py FOLDER

FOLDER holds `wikisql.json.bz2` of jkkummerfeld/text2sql-data (Zhong et al. 2017, BSD-3; Finegan-Dollak et al. 2018) and
`all_csv/` of wenhuchen/Table-Fact-Checking (Chen et al. 2020; cells from Wikipedia, CC BY-SA).

    wiki_0.sqlite ... wiki_3.sqlite    disjoint quarters of the training tables
    dev.jsonl, test.jsonl              questions with their SQL, about dev.sqlite and test.sqlite

A question is kept if its table has its columns, it holds all its values, and its conditions select a row. The result is
easier than the official split. Splits share no Wikipedia page, and the training tables no header with the others.
"""

from __future__ import annotations

import argparse
import bz2
import json
import random
import re
import sqlite3
import zlib
from collections import defaultdict
from contextlib import closing
from pathlib import Path
from typing import Any

AGENTS, TRAINING_TABLES, QUESTIONS = 4, 2800, 300
_QUERY = re.compile(r"SELECT (?:(\w+) )?TABLEalias0\.(\S+)_FIELD FROM TABLE AS TABLEalias0 WHERE (.+) ;")
_CONDITION = re.compile(r'TABLEalias0\.(\S+)_FIELD ([=<>]) "?(var\d+)"?')
_NUMBER = re.compile(r"-?\d+(\.\d+)?")

Table = list[list[str]]  # the header, then the rows


def name_column(header: str) -> str:
    """Return a header in snake case."""
    return "_".join(re.findall(r"[a-z0-9]+", header.lower()))


def read_tables(folder: Path) -> dict[str, Table]:
    """Read by id the tables whose columns have distinct names."""
    tables = {}
    for file in sorted(folder.iterdir()):
        header, *rows = (line.split("#") for line in file.read_text(encoding="utf-8").strip().split("\n"))
        names = list(map(name_column, header))
        if {len(set(names) - {""}), *map(len, rows)} == {len(names)}:
            tables[file.name.partition(".")[0]] = [names, *rows]
    return tables


def add_table(database: sqlite3.Connection, name: str, table: Table) -> None:
    """Create a table, with numeric columns where all cells are numbers."""
    columns = [
        f'"{header}" {"NUMERIC" if all(map(_NUMBER.fullmatch, cells)) else "TEXT"}'
        for header, *cells in zip(*table, strict=True)
    ]
    database.execute(f"CREATE TABLE {name} ({', '.join(columns)})")
    database.executemany(f"INSERT INTO {name} VALUES ({', '.join('?' * len(columns))})", table[1:])


def write_database(file: Path, tables: dict[str, Table]) -> None:
    """Write tables, given by name, to a new file."""
    file.unlink(missing_ok=True)
    with closing(sqlite3.connect(file)) as database, database:
        for name, table in tables.items():
            add_table(database, name, table)


def convert_query(entry: dict[str, Any], sentence: dict[str, Any], name: str, table: Table) -> str:
    """Return a sentence's query on the table `name`, or "" if a filter drops it."""
    if (
        not (match := _QUERY.fullmatch(entry["sql"][0]))
        or (selected := name_column(match[2])) not in table[0]
    ):
        return ""
    # A sentence omits a value that overlaps another in its text.
    values = {one["name"]: one["example"] for one in entry["variables"]} | sentence["variables"]
    filters = []
    for condition in map(_CONDITION.fullmatch, match[3].split(" AND ")):
        if not condition:
            return ""
        column, operator, value = name_column(condition[1]), condition[2], values[condition[3]]
        if column not in table[0] or value.lower() not in sentence["original"].lower():
            return ""
        literal = value if _NUMBER.fullmatch(value) else "'" + value.lower().replace("'", "''") + "'"
        filters.append(f'"{column}" {operator} {literal}')
    rest = f"FROM {name} WHERE {' AND '.join(filters)}"
    with closing(sqlite3.connect(":memory:")) as database:
        add_table(database, name, table)
        if not database.execute(f"SELECT 1 {rest}").fetchone():
            return ""
    return f'SELECT {match[1]}("{selected}") {rest}' if match[1] else f'SELECT "{selected}" {rest}'


def write_questions(split: str, entries: list[dict[str, Any]], tables: dict[str, Table]) -> None:
    """Write a seeded sample of the questions about `tables`, and its database."""
    names, rows = {key: f"t{index}" for index, key in enumerate(tables)}, []
    for entry, sentence in ((group, one) for group in entries for one in group["sentences"]):
        question, key = sentence["original"], sentence["table-id"]
        if key in tables and (sql := convert_query(entry, sentence, names[key], tables[key])):
            rows.append(
                {"question": question, "table": names[key], "sql": sql, "database": f"{split}.sqlite"}
            )
    rows = random.Random(0).sample(rows, min(QUESTIONS, len(rows)))
    used = {row["table"] for row in rows}
    write_database(
        Path(f"{split}.sqlite"), {name: tables[key] for key, name in names.items() if name in used}
    )
    Path(f"{split}.jsonl").write_text("".join(f"{json.dumps(row)}\n" for row in rows), encoding="utf-8")


def main() -> None:
    """Convert the folder named on the command line."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("folder", type=Path, metavar="FOLDER")
    folder = parser.parse_args().folder
    entries = json.loads(bz2.decompress((folder / "wikisql.json.bz2").read_bytes()))
    splits: dict[str, dict[str, Table]] = defaultdict(dict)
    for key, table in read_tables(folder / "all_csv").items():
        page = zlib.crc32(key.split("-")[1].encode())
        splits[{0: "test", 1: "dev"}.get(page % 10, "train")][key] = table
    pool = list(splits["train"].values())
    training = random.Random(0).sample(pool, min(TRAINING_TABLES, len(pool)))
    named = [(f"t{index}", table) for index, table in enumerate(training)]
    for agent in range(AGENTS):
        write_database(Path(f"wiki_{agent}.sqlite"), dict(named[agent::AGENTS]))
    headers = {tuple(table[0]) for table in training}
    for split in ("dev", "test"):
        unseen = {key: table for key, table in splits[split].items() if tuple(table[0]) not in headers}
        write_questions(split, entries, unseen)


if __name__ == "__main__":
    main()
