"""Our own steps must not turn a sensible query into a confident wrong answer. All contents are model-written."""

import math

import pytest
from shop_database import answer_with, run_script

from symphony_fl.learning.executors.sql_guard import SqlError
from symphony_fl.learning.skills.base import MIN_SUPPORT
from symphony_fl.sources.databases import candidates
from symphony_fl.sources.databases.linking import describe_tables
from symphony_fl.sources.databases.mismatches import _CUES, Question
from symphony_fl.sources.databases.reading import Reading
from symphony_fl.sources.databases.repairs import list_repairs
from symphony_fl.sources.databases.resolver import resolve_query
from symphony_fl.sources.databases.schema import load_schema
from symphony_fl.sources.databases.voting import QueryVote

SCRIPT = """
CREATE TABLE customers (id INTEGER PRIMARY KEY, name TEXT, country TEXT, age INTEGER);
CREATE TABLE orders (id INTEGER PRIMARY KEY, customer_id REFERENCES customers, order_date TEXT, status TEXT);
INSERT INTO customers VALUES (1, 'Ada', 'France', 30), (2, 'Bo', 'Austria', 40), (3, 'Cy', 'Portugal', 50);
INSERT INTO orders VALUES (1, 1, '2023-01-05', 'completed'), (2, 1, '2023-04-09', 'placed'),
    (3, 2, '2023-07-21', 'completed'), (4, 2, '2024-02-02', 'placed');

CREATE TABLE branches (id INTEGER PRIMARY KEY, town TEXT);
CREATE TABLE members (id INTEGER PRIMARY KEY, name TEXT, branch_id REFERENCES branches);
CREATE TABLE books (id INTEGER PRIMARY KEY, title TEXT, branch_id REFERENCES branches);
CREATE TABLE loans (id INTEGER PRIMARY KEY, member_id REFERENCES members, book_id REFERENCES books);
INSERT INTO branches VALUES (1, 'Lyon');
INSERT INTO members VALUES (1, 'Ada', 1), (2, 'Bo', 1);
INSERT INTO books VALUES (1, 'Tides', 1), (2, 'Moss', 1), (3, 'Salt', 1);
INSERT INTO loans VALUES (1, 1, 2), (2, 2, 3);

CREATE TABLE airports (id INTEGER PRIMARY KEY, city TEXT);
CREATE TABLE flights (id INTEGER PRIMARY KEY, origin_id REFERENCES airports, destination_id REFERENCES airports);
CREATE TABLE tickets (id INTEGER PRIMARY KEY, flight_id REFERENCES flights, price REAL);
INSERT INTO airports VALUES (1, 'Lyon'), (2, 'Graz');
INSERT INTO flights VALUES (1, 1, 2), (2, 1, 2), (3, 2, 1);
INSERT INTO tickets VALUES (1, 1, 10), (2, 2, 20), (3, 3, 400);
"""
COUNT = "SELECT COUNT(*) FROM customers"
BY_KEY = "SELECT order_date FROM orders WHERE customer_id = 'Ada'"
PLACED = (
    "How many orders were placed in 2023?",
    "SELECT COUNT(*) FROM orders WHERE strftime('%Y', order_date) = '2023'",
)
ARRIVALS = "How many flights arrive in Lyon?", "SELECT COUNT(*) FROM flights WHERE city = 'Lyon'"


@pytest.fixture(scope="module")
def schema(tmp_path_factory):
    return load_schema(run_script(tmp_path_factory.mktemp("all") / "a.db", SCRIPT), Reading(composes=True))


def score_by(word, logprob):
    """Return a model that gives `logprob` to the texts with a word, and 0 to the others."""
    return lambda texts: [logprob if word in text else 0.0 for text in texts]


def read_question(schema, text):
    return Question(schema, [schema.tables["customers"], schema.tables["orders"]], text)


@pytest.mark.parametrize(
    ("question", "query", "cells"),
    [
        (*PLACED, [3]),
        (
            "List the names of customers not from France.",
            'SELECT name FROM customers WHERE country != "France"',
            ["Bo", "Cy"],
        ),
        (
            "How many customers have completed or placed orders?",
            f"{COUNT} WHERE status = 'completed' OR status = 'placed'",
            [2],
        ),
        ("How many have both?", f"{COUNT} WHERE status = 'completed' AND status = 'placed'", [2]),
        (
            "Placed, or from Portugal?",
            f"{COUNT} WHERE age > 35 AND (status = 'placed' OR country = 'Portugal')",
            [2],
        ),
        ("Sum of the buyers' ages?", "SELECT SUM(age) FROM customers WHERE order_date < '2024'", [70]),
        ("Orders per customer?", f"{COUNT} WHERE order_date < '2024' GROUP BY id", [2, 1]),
        ("How many pairs?", f"{COUNT} JOIN orders WHERE order_date < '2024'", [3]),
        ("In these two?", f"{COUNT} WHERE country IN ('france', \"AUSTRIA\")", [2]),
        ("Which book titles did Ada borrow?", "SELECT title FROM books WHERE name = 'Ada'", ["Moss"]),
        ("And in Lyon?", "SELECT title FROM books WHERE town = 'Lyon' AND name = 'Ada'", ["Moss"]),
        (
            "Books at Ada's branch?",
            "SELECT COUNT(*) FROM books JOIN branches JOIN members WHERE name = 'Ada'",
            [3],
        ),
        ("Keeps a filter", f"{COUNT} JOIN orders ON orders.buyer = customers.id AND status = 'placed'", [2]),
    ],
)
def test_a_sensible_query_gives_its_result(schema, question, query, cells):
    answer = answer_with(schema, question, query)
    assert answer.cells == cells
    assert resolve_query(schema, answer.sql).sql == answer.sql


@pytest.mark.parametrize(
    "joins",
    [
        "flights JOIN airports ON flights.destination_id = airports.id WHERE",
        "airports JOIN flights ON flights.destination_id = airports.id WHERE",
        "airports ON flights.destination_id = airports.id WHERE",
        "airports a ON destination_id = a.id WHERE",
        "flights JOIN airports WHERE destination_id = airports.id AND",
    ],
)
def test_a_written_condition_is_kept(schema, joins):
    query = f"SELECT SUM(price) FROM tickets JOIN {joins} city = 'Lyon'"
    answer = answer_with(schema, "What is the total price of tickets to Lyon?", query)
    assert answer.cells == [400] and answer.confidence > 0.5


def test_an_ambiguous_path_is_named_and_unsure(schema):
    answer = answer_with(schema, *ARRIVALS)
    assert answer.confidence < 0.5
    assert answer.sql.endswith("/* ambiguous join: used flights.origin_id, not flights.destination_id */")


def test_an_ambiguous_join_is_not_sure_even_if_one_path_is_far_likelier(tmp_path):
    script = """
    CREATE TABLE cities (id INTEGER PRIMARY KEY, town TEXT);
    CREATE TABLE customers (id INTEGER PRIMARY KEY, city_id REFERENCES cities);
    CREATE TABLE orders (id INTEGER PRIMARY KEY, customer_id REFERENCES customers, city_id REFERENCES cities);
    INSERT INTO cities VALUES (1, 'Lyon'), (2, 'Graz');
    INSERT INTO customers VALUES (1, 1), (2, 2);
    INSERT INTO orders VALUES (1, 1, 2), (2, 1, 2), (3, 1, 1), (4, 2, 2);
    """
    schema = load_schema(run_script(tmp_path / "a.db", script), Reading(composes=True))
    query = "SELECT COUNT(*) FROM orders WHERE town = 'Lyon'"
    answer = answer_with(schema, "How many orders came from Lyon?", query)
    assert "ambiguous join" in answer.sql and answer.confidence < MIN_SUPPORT


@pytest.mark.parametrize(
    ("words", "condition", "ignored"),
    [
        ("from france", "", "france"),
        ("from Peru", "", "peru"),  # no cell has it
        ("called 'van dam'", "", "van dam"),
        ("at 40", "", "40"),
        ("from France or Austria", "WHERE country = 'France'", "austria"),
        ("from Peru", "WHERE country = 'Peru'", ""),
        ("French", "WHERE country = 'France'", ""),
        ("in Customers", "", ""),
    ],
)
def test_a_query_that_ignores_a_value_is_not_sure(schema, words, condition, ignored):
    answer = answer_with(schema, f"How many customers are {words}?", f"{COUNT} {condition}")
    assert ("/*" in answer.sql) == bool(ignored)
    assert not ignored or (f"ignores '{ignored}'" in answer.sql and answer.confidence < MIN_SUPPORT)


def test_a_query_that_selects_a_constant_is_not_sure(schema):
    answer = answer_with(schema, "Who are the customers?", "SELECT 'Ada' FROM customers")
    assert "selects a constant" in answer.sql and answer.confidence < MIN_SUPPORT


def test_the_model_chooses_the_path(schema):
    answer = answer_with(schema, *ARRIVALS, score_by("origin_id", -20))
    assert answer.cells == [1] and "used flights.destination_id" in answer.sql
    assert 0.5 < answer.confidence < answer_with(schema, ARRIVALS[0], answer.sql).confidence


def test_paths_with_the_same_result_are_not_ambiguous(schema):
    answer = answer_with(
        schema, "Cities?", "SELECT COUNT(*) FROM airports WHERE EXISTS (SELECT * FROM flights)"
    )
    assert answer.cells == [2] and "ambiguous" not in answer.sql


def test_a_long_chain_is_joined(tmp_path):
    script = "".join(
        f"CREATE TABLE t{n} (k{n} INTEGER PRIMARY KEY, up REFERENCES t{n + 1}); INSERT INTO t{n} VALUES ({n}, {n + 1});"
        for n in range(7)
    )
    schema = load_schema(run_script(tmp_path / "a.db", script))
    assert answer_with(schema, "?", "SELECT k6 FROM t0").cells == [6]


@pytest.mark.parametrize(
    "rest", ["WHERE NOT EXISTS (SELECT * FROM tickets)", "JOIN tickets", "WHERE price > 1"]
)
def test_a_missing_link_is_an_error(schema, rest):
    with pytest.raises(SqlError, match=r"no foreign key links .*tickets.*tasks\.rows\.foreign_keys"):
        answer_with(schema, "How many?", f"{COUNT} {rest}")


@pytest.mark.parametrize(("logprob", "count"), [(-0.1, 1), (-12, 3), (-math.inf, 3)])
def test_the_model_judges_a_repair(schema, logprob, count):
    assert answer_with(schema, *PLACED, score_by("status", logprob)).cells == [count]


def test_two_repairs_can_follow_each_other(schema):
    answer = answer_with(
        schema, "How many customers are in France?", "SELECT COUNT(*) FROM orders", score_by("", 0)
    )
    assert answer.sql == f"{COUNT} WHERE country = 'France'"


@pytest.mark.parametrize(
    ("others", "note"), [(0, "/* the query timed out"), (9, "replaces a likelier query")]
)
def test_a_timeout_is_reported(schema, monkeypatch, others, note):
    run = candidates.CandidateSearch._execute

    def time_out(search, sql):
        if sql == COUNT:
            raise SqlError("time", "over 5 s")
        return run(search, sql)

    monkeypatch.setattr(candidates.CandidateSearch, "_execute", time_out)
    queries = [COUNT, *(f"{COUNT} AS t{index}" for index in range(1 + others))]
    vote = QueryVote(8, schema, "How many customers?", describe_tables(schema, ""))
    _, sql, confidence = vote.choose(queries, [-0.1] + [-0.2] * (1 + others))
    assert note in sql and "timed out" in sql and confidence < 0.5


@pytest.mark.parametrize(
    ("question", "query", "repairs"),
    [
        ("In France?", COUNT, [f"{COUNT} WHERE country = 'France'"]),
        ("In France?", f"{COUNT} JOIN orders", [f"{COUNT} JOIN orders WHERE country = 'France'"]),
        ("Not in France?", f'{COUNT} WHERE country != "France"', []),
        ("How many orders?", COUNT, ["SELECT COUNT(*) FROM orders"]),
        ("Which contain d?", f"{COUNT} WHERE name = 'd'", [f"{COUNT} WHERE name LIKE '%d%'"]),
        ("By age?", f"{COUNT} GROUP BY age", ["SELECT age, COUNT(*) FROM customers GROUP BY age"]),
        ("Of Ada?", BY_KEY, ["SELECT order_date FROM orders WHERE name = 'Ada'"]),
        ("Different ages?", "SELECT age FROM customers", ["SELECT DISTINCT age FROM customers"]),
        ("In France?", f"{COUNT} WHERE EXISTS (SELECT * FROM orders)", []),
    ],
)
def test_each_repair(schema, question, query, repairs):
    assert list_repairs(read_question(schema, question), query) == repairs


def test_another_table_does_not_change_what_a_name_means(schema):
    question = Question(schema, [schema.tables["loans"]], "Loans?")
    assert list_repairs(question, "SELECT branch_id FROM members") == ["SELECT branch_id FROM loans"]
    assert list_repairs(question, "SELECT branch_id FROM books") == []


AGES = "SELECT age FROM customers"
CUES = {  # words that go with an operation, and a query that has it
    "average": ("mean", "SELECT AVG(age) FROM customers"),
    "division": ("ratio", "SELECT age / id FROM customers"),
    "all columns": ("details", "SELECT * FROM customers"),
    "sum": ("total", "SELECT SUM(age) FROM customers"),
    "sum or addition": ("sum", "SELECT age + id FROM customers"),
    "count": ("how often", COUNT),
    "count or sum as output": ("how many", COUNT),
    "maximum or descending order": ("highest", f"{AGES} ORDER BY age DESC LIMIT 1"),
    "minimum or ascending order": ("lowest", f"{AGES} ORDER BY age LIMIT 1"),
    "limit": ("top", f"{AGES} LIMIT 1"),
    "extreme": ("oldest", "SELECT MAX(age) FROM customers"),
    "order": ("sorted", f"{AGES} ORDER BY age"),
    "groups": ("per", f"{AGES} GROUP BY age"),
    "groups unless nothing is aggregated": ("each", f"{COUNT} GROUP BY age"),
    "negation": ("never", f"{AGES} WHERE age != 3"),
    "alternatives": ("or", f"{AGES} WHERE age IN (3, 4)"),
    "distinct values": ("unique", "SELECT DISTINCT age FROM customers"),
    "text pattern": ("containing", f"{AGES} WHERE name LIKE '%a%'"),
    "greater": ("above", f"{AGES} WHERE age > 3"),
    "less": ("fewer years than", f"{AGES} WHERE age < 3"),
    "inclusive bound": ("at most", f"{AGES} WHERE age <= 3"),
    "range": ("between 3 and 4", f"{AGES} WHERE age BETWEEN 3 AND 4"),
    "intersection": ("both", f"{AGES} INTERSECT {AGES}"),
}


@pytest.mark.parametrize("name", _CUES)
def test_each_cue(schema, monkeypatch, name):
    cue = _CUES[name]
    monkeypatch.setattr("symphony_fl.sources.databases.mismatches._CUES", {name: cue})
    words, query = CUES[name]
    lacking = COUNT if name.startswith("groups") else AGES

    def count(text, sql):
        signs = read_question(schema, text).count_mismatches(resolve_query(schema, sql))
        return signs["missing operation"], signs["added operation"]

    assert count(words, query) == count("ages", lacking) == (0, 0)
    assert count(words, lacking) == (bool(cue.asking), 0)
    assert count("ages", query) == (0, cue.allowing != ".*")


@pytest.mark.parametrize(
    ("question", "query", "signs"),
    [
        ("Customers' age and country", AGES, ["missing name"]),
        ("Customers", AGES, ["added name"]),
        ("Ages in France", AGES, ["missing value"]),
        ("Ages", f"{AGES} WHERE name = 'Ada'", ["added value"]),
        ("How many?", COUNT, ["added table"]),
        ("How many per age?", f"{COUNT} GROUP BY age", ["unnamed groups"]),
        ("Ages", "SELECT age, age FROM customers", ["repetition"]),
        ("Order dates of Ada", BY_KEY, ["name for a key"]),
        ("Ages from the highest to the lowest", f"{AGES} ORDER BY age DESC", []),
        ("Ages, smallest first", f"{AGES} ORDER BY age", []),
        ("Ages, smallest first", f"{AGES} ORDER BY age LIMIT 1", ["added operation"]),
        ("Ages from oldest to youngest", f"{AGES} ORDER BY age DESC", []),
        ("Ages in 10 years", "SELECT age + 10 FROM customers", []),
        ("The gap between the highest and the lowest age", "SELECT MAX(age) - MIN(age) FROM customers", []),
        ("How many customers in total, over all?", COUNT, []),
        ("Ages in April 2023", f"{AGES} WHERE strftime('%Y-%m', order_date) = '2023-04'", []),
    ],
)
def test_each_sign(schema, question, query, signs):
    assert list(+read_question(schema, question).count_mismatches(resolve_query(schema, query))) == signs
