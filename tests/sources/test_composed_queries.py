"""The grammar of questions, the completion of short queries, and the vote among them."""

import sqlite3
from contextlib import closing

import numpy as np
import pytest

from symphony_fl.sources.databases.generator import Generator
from symphony_fl.sources.databases.grammar.requests import FORMS
from symphony_fl.sources.databases.resolver import resolve_query
from symphony_fl.sources.databases.schema import load_schema
from symphony_fl.sources.databases.voting import choose_query

SCRIPT = """
CREATE TABLE readers (id INTEGER PRIMARY KEY, name TEXT, "home town" TEXT, age INTEGER);
CREATE TABLE books (id INTEGER PRIMARY KEY, name TEXT, price REAL);
CREATE TABLE loans (reader INTEGER REFERENCES readers(id), book INTEGER REFERENCES books(id), year INTEGER);
INSERT INTO readers VALUES (1, 'Ada', 'Lyon', 30), (2, 'O''Neil', 'Lyon', 50), (3, '[x|{y}] <z>', 'Graz', 70);
INSERT INTO books VALUES (1, 'Tides', 10), (2, 'Moss', 25);
INSERT INTO loans VALUES (1, 1, 2023), (1, 2, 2024), (2, 2, 2024);
"""


@pytest.fixture(scope="module")
def schema(tmp_path_factory):
    path = tmp_path_factory.mktemp("library") / "library.sqlite"
    with closing(sqlite3.connect(path)) as database:
        database.executescript(SCRIPT)
    return load_schema(str(path))


def run(schema, sql):
    with closing(sqlite3.connect(schema.file)) as database:
        return database.execute(sql).fetchall()


@pytest.mark.parametrize(
    ("query", "rows", "guesses"),
    [
        ("SELECT name FROM readers WHERE price < 20", [("Ada",)], 0),
        ("SELECT age FROM readers WHERE name = 'tides'", [(30,)], 0),
        ("""SELECT COUNT(*) FROM loans WHERE "home town" = 'LYON'""", [(3,)], 0),
        ("SELECT name FROM books JOIN readers ORDER BY COUNT(*) DESC LIMIT 1", [("Moss",)], 0),
        ("SELECT COUNT(year) FROM readers LEFT JOIN loans GROUP BY id", [(2,), (1,), (0,)], 0),
        ("SELECT age FROM readers WHERE NOT EXISTS (SELECT * FROM loans)", [(70,)], 0),
        ("SELECT SUM(age) FROM readers WHERE EXISTS (SELECT * FROM books WHERE price > 5)", [(80,)], 0),
        ("SELECT name FROM readers WHERE year = 2023 AND year = 2024", [("Ada",)], 0),
        ("SELECT r.age FROM readers r JOIN loans l ON l.reader_id = r.id WHERE year = 2023", [(30,)], 0),
        ("SELECT MAX(book_price) FROM book", [(25,)], 2),
    ],
)
def test_short_queries_become_plain_sql(schema, query, rows, guesses):
    resolved = resolve_query(schema, query)
    assert (run(schema, resolved.sql), resolved.guesses) == (rows, guesses)
    assert resolve_query(schema, resolved.sql).sql == resolved.sql


@pytest.mark.parametrize(
    "query",
    [
        "select r.name, count(*) as n from readers r join loans l on l.reader = r.id group by r.id order by n",
        "SELECT a.name FROM readers a JOIN readers b ON a.age > b.age",
        "SELECT a.name FROM readers a, readers b WHERE a.age > b.age",
        "SELECT name FROM readers r WHERE EXISTS (SELECT 1 FROM loans WHERE reader = r.id)",
        "SELECT name FROM readers WHERE NOT EXISTS (SELECT 1 FROM loans WHERE reader = id)",
        'SELECT age FROM readers WHERE name = "Ada"',
        "SELECT MAX(n) FROM (SELECT COUNT(*) AS n FROM loans GROUP BY book)",
        "SELECT zzz FROM readers",
        "DROP TABLE readers",
        "SELECT " + "(" * 900,
        "",
    ],
    ids=lambda query: query[:40],
)
def test_complete_and_hopeless_queries_stay_as_written(schema, query):
    assert resolve_query(schema, query).sql == query


@pytest.mark.parametrize("shape", FORMS)
def test_composed_queries_need_no_guess_and_have_a_result(schema, shape):
    generator, rng = (
        Generator(schema, tuple(schema.tables), (shape,), composes=True),
        np.random.default_rng(0),
    )
    drafts = [generator.draw(rng, shape) for _ in range(20)]
    assert len({draft.question for draft in drafts}) > 15
    for draft in drafts:
        resolved = resolve_query(schema, draft.query.to_sql())
        assert run(schema, resolved.sql) and not resolved.guesses and " ON " not in draft.query.to_sql()


def test_equal_results_vote_together(schema):
    wrong, empty = "SELECT MIN(age) FROM readers", "SELECT age FROM readers WHERE age < 0"
    right = ["SELECT MAX(age) FROM readers", "SELECT age FROM readers ORDER BY age DESC LIMIT 1"]
    assert choose_query(schema, [wrong, *[empty] * 3, "no", "no", *right]) == (6, right[0], 0.25)
    assert choose_query(schema, ["no", "never"]) == (0, "no", 0)
    assert choose_query(schema, ["SELECT ages FROM readers"] * 8)[2] < 0.5
