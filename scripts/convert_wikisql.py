"""Write the databases and questions of the WikiSQL job in docs/databases.md to the working directory.

    python scripts/convert_wikisql.py FOLDER

FOLDER holds `train.jsonl`, `dev.jsonl` and `test.jsonl` with the fields table, question, sql and result (Zhong et al.
2017, BSD-3), and `tables.jsonl` with table, columns, types and rows (Chen et al. 2020; cells from Wikipedia, CC BY-SA).

    wiki_0.sqlite ... wiki_3.sqlite    disjoint quarters of the training tables; wiki.sqlite: all of them
    results.jsonl                      the training questions with their results, without SQL
    dev.jsonl, test.jsonl              questions with their SQL, about dev.sqlite and test.sqlite
"""

from __future__ import annotations

import argparse
import json
import sqlite3
from contextlib import closing
from pathlib import Path
from typing import Any

AGENTS = 4
Row = dict[str, Any]


def read_rows(file: Path) -> list[Row]:
    """Read a JSONL file."""
    return list(map(json.loads, file.read_text(encoding="utf-8").splitlines()))


def write_database(file: Path, tables: dict[str, Row]) -> None:
    """Write tables, given by name, to a new file."""
    file.unlink(missing_ok=True)
    with closing(sqlite3.connect(file)) as database, database:
        for name, table in tables.items():
            pairs = zip(table["columns"], table["types"], strict=True)
            columns = [f'"{column}" {"NUMERIC" if kind == "number" else "TEXT"}' for column, kind in pairs]
            database.execute(f"CREATE TABLE {name} ({', '.join(columns)})")
            database.executemany(
                f"INSERT INTO {name} VALUES ({', '.join('?' * len(columns))})", table["rows"]
            )


def convert_split(split: str, questions: list[Row], tables: dict[str, Row]) -> None:
    """Write a split's databases and questions. Tables are named t0, t1 and so on."""
    names = {key: f"t{index}" for index, key in enumerate(sorted({row["table"] for row in questions}))}
    named = [(name, tables[key]) for key, name in names.items()]
    rows = [{"question": row["question"], "table": names[row["table"]]} for row in questions]
    if split == "train":
        write_database(Path("wiki.sqlite"), dict(named))
        for agent in range(AGENTS):
            write_database(Path(f"wiki_{agent}.sqlite"), dict(named[agent::AGENTS]))
        for row, source in zip(rows, questions, strict=True):
            row["result"] = source["result"]
    else:
        write_database(Path(f"{split}.sqlite"), dict(named))
        for row, source in zip(rows, questions, strict=True):
            sql = source["sql"].replace(" FROM t ", f" FROM {row['table']} ", 1)
            row |= {"sql": sql, "database": f"{split}.sqlite"}
    file = Path("results.jsonl" if split == "train" else f"{split}.jsonl")
    file.write_text("".join(f"{json.dumps(row)}\n" for row in rows), encoding="utf-8")


def main() -> None:
    """Convert the folder named on the command line."""
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("folder", type=Path, metavar="FOLDER")
    folder = parser.parse_args().folder
    if folder.resolve() == Path.cwd():
        parser.error("run this in another folder, because it writes dev.jsonl and test.jsonl")
    tables = {table["table"]: table for table in read_rows(folder / "tables.jsonl")}
    for split in ("train", "dev", "test"):
        convert_split(split, read_rows(folder / f"{split}.jsonl"), tables)


if __name__ == "__main__":
    main()
