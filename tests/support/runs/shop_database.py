"""A model-written database with awkward names, NULLs, dates, a view and foreign keys."""

import json
import random
import sqlite3
from contextlib import closing
from types import SimpleNamespace

SCHEMA = """
CREATE TABLE customers (id INTEGER PRIMARY KEY, name TEXT, "Home City" TEXT, age INTEGER, photo BLOB);
CREATE TABLE "order" (id INTEGER PRIMARY KEY, customer_id REFERENCES Customers, total REAL, placed TEXT, "group" TEXT);
CREATE VIEW big_orders AS SELECT total, "group" FROM "order" WHERE total > 50;
"""
CITIES = ["São Paulo", "Lyon", "St. John's", "Zorvath", None]


def write_shop(path, customers=12, orders=60):
    rng = random.Random(0)
    with closing(sqlite3.connect(path)) as database, database:
        database.executescript(SCHEMA)
        for index in range(customers):
            row = index, f"Ada{index} Quill", CITIES[index % 5], 20 + 3 * index, b"\xff\0"
            database.execute("INSERT INTO customers VALUES (?, ?, ?, ?, ?)", row)
        for index in range(orders):
            placed = f"{2020 + index % 4}-{1 + index % 12:02}-{1 + index % 28:02}"
            row = (
                index,
                rng.randrange(customers),
                5 + 1.5 * index,
                placed,
                rng.choice(["tea", "books", "tools"]),
            )
            database.execute('INSERT INTO "order" VALUES (?, ?, ?, ?, ?)', row)
    return str(path)


def run_script(path, script):
    with closing(sqlite3.connect(path)) as database, database:
        database.executescript(script)
    return str(path)


def write_questions(path, rows):
    path.write_text("".join(json.dumps(row) + "\n" for row in rows))
    return str(path)


def list_age_questions(count, *, sql=True):
    """Return questions about `write_shop`'s customers, with their SQL or their result."""
    return [
        {"question": f"Who is {20 + 3 * (index % 12)} years old?{'?' * (index // 12)}"}
        | (
            {"sql": f"SELECT name FROM customers WHERE age = {20 + 3 * (index % 12)}"}
            if sql
            else {"result": f"Ada{index % 12} Quill"}
        )
        for index in range(count)
    ]


def answer_with(schema, question, query, score=None):
    """Return the answer's `sql`, `cells` and `confidence`, if `query` is the model's only candidate."""
    from symphony_fl.sources.databases.answers import run_query
    from symphony_fl.sources.databases.linking import describe_tables
    from symphony_fl.sources.databases.voting import QueryVote

    vote = QueryVote(8, schema, question, describe_tables(schema, question))
    _, sql, confidence = vote.judge([query], [-0.1], score)
    cells = [cell for row in run_query(schema, sql).rows for cell in row]
    return SimpleNamespace(sql=sql, cells=cells, confidence=confidence)
