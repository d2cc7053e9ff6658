"""Convert GeoQuery (Zelle and Mooney, 1996; SQL by Finegan-Dollak et al., 2018) to Spider's layout.

    python -m scripts.measure.geoquery geography.json DATABASE.sqlite FOLDER

Both files are in the `data` folder of github.com/jkkummerfeld/text2sql-data. The test questions become `dev.json`.
`train.jsonl` and `test.jsonl` hold the same questions for `symphony train DATABASE.sqlite --test`.
"""

import json
import re
import shutil
import sqlite3
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

NAME = "geo"


def describe_tables(database: Path) -> dict[str, Any]:
    query = "SELECT m.name, c.name, c.type FROM sqlite_master m, pragma_table_info(m.name) c WHERE m.type = 'table'"
    with closing(sqlite3.connect(database)) as connection:
        columns = connection.execute(query).fetchall()
    tables = list(dict.fromkeys(table for table, _, _ in columns))
    return {
        "db_id": NAME,
        "table_names_original": tables,
        "column_names_original": [[tables.index(table), column] for table, column, _ in columns],
        "column_types": ["text" if re.search("(?i)text|char", kind) else "number" for _, _, kind in columns],
        "foreign_keys": [],
    }


def list_rows(entries: list[Any], split: str) -> list[dict[str, str]]:
    rows = []
    for entry in entries:
        for sentence in entry["sentences"]:
            question, query = sentence["text"], entry["sql"][0].replace('"', "'")
            for variable in entry["variables"]:
                value = sentence["variables"].get(variable["name"]) or variable["example"]
                question, query = (text.replace(variable["name"], value) for text in (question, query))
            if sentence["question-split"] == split:
                rows.append({"db_id": NAME, "question": question, "query": query})
    return rows


def main() -> None:
    if len(sys.argv) != 4:
        sys.exit(__doc__)
    questions, database, folder = map(Path, sys.argv[1:])
    (folder / "database" / NAME).mkdir(parents=True)
    shutil.copy(database, folder / "database" / NAME / f"{NAME}.sqlite")
    (folder / "tables.json").write_text(json.dumps([describe_tables(database)]))
    for split, file in (("train", "train_spider.json"), ("test", "dev.json")):
        (folder / file).write_text(json.dumps(list_rows(json.loads(questions.read_bytes()), split)))
    for split in ("train", "test"):
        rows = list_rows(json.loads(questions.read_bytes()), split)
        lines = [json.dumps({"question": row["question"], "sql": row["query"]}) + "\n" for row in rows]
        (folder / f"{split}.jsonl").write_text("".join(lines))


if __name__ == "__main__":
    main()
