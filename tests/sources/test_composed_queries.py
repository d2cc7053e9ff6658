"""The grammar of questions, the completion of short queries, and the vote among them."""

import sqlite3
from contextlib import closing

import numpy as np
import pytest
from sqlglot import exp, parse_one

from symphony_fl.sources.databases.generator import Generator
from symphony_fl.sources.databases.grammar.requests import FORMS
from symphony_fl.sources.databases.linking import describe_tables
from symphony_fl.sources.databases.reading import Reading
from symphony_fl.sources.databases.resolver import resolve_query
from symphony_fl.sources.databases.schema import load_schema
from symphony_fl.sources.databases.voting import QueryVote

SCRIPT = """
CREATE TABLE readers (id INTEGER PRIMARY KEY, name TEXT, "home town" TEXT, age INTEGER);
CREATE TABLE books (id INTEGER PRIMARY KEY, name TEXT, price REAL, pages TEXT, zip TEXT);
CREATE TABLE loans (reader INTEGER REFERENCES readers(id), book INTEGER REFERENCES books(id), year INTEGER);
INSERT INTO readers VALUES (1, 'Ada', 'Lyon', 30), (2, 'O''Neil', 'Lyon', 50), (3, '[x|{y}] <z>', 'Graz', 70);
INSERT INTO books VALUES (1, 'Tides', 10, '90', '69001'), (2, 'Moss', 25, '410', '8010');
INSERT INTO loans VALUES (1, 1, 2023), (1, 2, 2024), (2, 2, 2024);
"""


@pytest.fixture(scope="module")
def schema(tmp_path_factory):
    path = tmp_path_factory.mktemp("library") / "library.sqlite"
    with closing(sqlite3.connect(path)) as database:
        database.executescript(SCRIPT)
    return load_schema(str(path), Reading(composes=True))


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
        ("SELECT name FROM books WHERE pages > 100", [("Moss",)], 0),
        ("SELECT name FROM books ORDER BY pages", [("Tides",), ("Moss",)], 0),
        ("SELECT MAX(pages), MAX(zip) FROM books", [(410, "8010")], 0),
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
        Generator(schema, tuple(schema.tables), (shape,)),
        np.random.default_rng(0),
    )
    drafts = [generator.draw(rng, shape) for _ in range(20)]
    assert len({draft.question for draft in drafts}) > 15
    for draft in drafts:
        resolved = resolve_query(schema, draft.query.to_sql())
        assert run(schema, resolved.sql) and not resolved.guesses and " ON " not in draft.query.to_sql()


def test_no_target_adds_a_row_twice(schema):
    generator, rng, joins = Generator(schema, tuple(schema.tables), tuple(FORMS)), np.random.default_rng(1), 0
    for shape in 40 * ["count", "aggregate", "group", "join"]:
        short = generator.draw(rng, shape).query.to_sql()
        tree = parse_one(resolve_query(schema, short).sql, read="sqlite")
        if (
            not tree.find(exp.Count, exp.Sum, exp.Avg)
            or tree.find(exp.Distinct)
            or not tree.args.get("joins")
        ):
            continue
        joins += 1
        counted = parse_one(short).find(exp.Join) or tree.find(exp.From)
        for clause in ("having", "order", "limit", "where"):
            tree.set(clause, None)
        repeats = tree.select(f"COUNT(*) - COUNT(DISTINCT {counted.this.name}.rowid)", append=False)
        assert set(run(schema, repeats.sql("sqlite"))) == {(0,)}, short
    assert joins > 10


def build_vote(schema, question=""):
    return QueryVote(8, schema, question, describe_tables(schema, question))


@pytest.mark.parametrize(
    "query",
    [
        """SELECT "home town", COUNT(*) AS people FROM readers WHERE name != 'O''Neil; x' ORDER BY people;""",
        "select r.name\nfrom readers r join loans as borrowed on borrowed.reader = r.id",
        "WITH old AS (SELECT * FROM readers WHERE age > 6.5e1) SELECT CAST(age AS TEXT) FROM old",
        """SELECT date('now'), books.* FROM books WHERE name = "Moss" """,
    ],
)
def test_every_prefix_of_a_valid_query_is_allowed(schema, query):
    vote = build_vote(schema)
    assert [query[:end] for end in range(len(query)) if not vote.allows(query[:end], False)] == []
    assert vote.allows(query, True) and vote.allows(f"<think>Any words.</think>{query}", True)


@pytest.mark.parametrize(
    "start",
    ["Sure", "SELECT salar", "SELECT pric ", 'SELECT "work', "SELECT * FROM price", "SELECT * FROM books; S"],
)
def test_unknown_names_and_prose_are_not_allowed(schema, start):
    assert not build_vote(schema).allows(start, False)


def test_equal_results_vote_together(schema):
    queries = ["SELECT name FROM books", "no", "SELECT name FROM readers", "SELECT readers.name FROM readers"]
    assert build_vote(schema, "Names?").choose(queries, [-1, 0, -1.2, -1.3])[:2] == (2, queries[2])
    assert build_vote(schema).choose(["no", "never"], [0, -1]) == (0, "no", 0)


@pytest.mark.parametrize(
    "wrong",
    [
        "SELECT AVG(age) FROM readers",
        """SELECT AVG(age) FROM readers WHERE "home town" = 'Graz'""",
        """SELECT SUM(age) FROM readers WHERE "home town" = 'Lyon'""",
        """SELECT AVG(id) FROM readers WHERE "home town" = 'Lyon'""",
    ],
)
def test_a_query_that_fits_the_question_beats_a_likelier_one(schema, wrong):
    vote = build_vote(schema, "What is the average age of the readers in Lyon?")
    right = """SELECT AVG(age) FROM readers WHERE "home town" = 'Lyon'"""
    assert vote.choose([wrong, right], [-0.5, -1.5])[1] == right


def test_an_unlikely_or_unrelated_answer_is_unsure(schema):
    query, vote = "SELECT COUNT(*) FROM books", build_vote(schema, "How many books are there?")
    assert vote.choose([query], [-0.1])[2] > 0.5 > vote.choose([query], [-15])[2]
    assert build_vote(schema, "Sort the readers in Lyon by age.").choose([query], [-0.1])[2] < 0.5


def test_templates_compare_numbers_that_are_stored_as_text(tmp_path):
    with closing(sqlite3.connect(tmp_path / "a.sqlite")) as database:
        database.executescript(
            "CREATE TABLE t1 (name TEXT, price TEXT); INSERT INTO t1 VALUES ('a', '1.50'), ('b', '20'), ('c', '');"
        )
    schema = load_schema(tmp_path / "a.sqlite", Reading(composes=True))
    generator, rng = Generator(schema, ("t1",), ("comparison",)), np.random.default_rng(0)
    queries = [generator.draw(rng, "comparison").query.to_sql() for _ in range(10)]
    assert all(run(schema, resolve_query(schema, query).sql) for query in queries)
    assert run(schema, resolve_query(schema, "SELECT name FROM t1 WHERE price = 1.5").sql) == [("a",)]
