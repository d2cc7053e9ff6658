"""The reward of both SQL skills, on pairs of queries that the real rows alone would misjudge."""

import json
from itertools import permutations

import pytest
from hypothesis import given
from hypothesis import strategies as st
from shop_database import run_script

from symphony_fl.sources.databases.benchmarks.questions import Question
from symphony_fl.sources.databases.benchmarks.spider import SpiderWorld
from symphony_fl.sources.databases.benchmarks.text2sql import Text2SQL
from symphony_fl.sources.databases.reward import fits
from symphony_fl.sources.databases.schema import load_schema
from symphony_fl.sources.databases.scoring import Expected, has_expected_result, score_query

SCRIPT = """
CREATE TABLE clubs (id INTEGER PRIMARY KEY, title TEXT, town TEXT COLLATE NOCASE);
CREATE TABLE players (id INTEGER PRIMARY KEY, name TEXT, club INT REFERENCES clubs, goals INT, born TEXT);
CREATE TABLE cards (player INT REFERENCES players, fine REAL, details TEXT);
CREATE VIEW scorers AS SELECT name FROM players WHERE goals > 5;
INSERT INTO clubs VALUES (1, 'Reds', 'Lyon'), (2, 'Blues', 'Graz'), (3, 'Greens', 'Graz');
INSERT INTO players VALUES (1, 'Zoe', 1, 9, '2001-03-04'), (2, 'Abe', 1, 9, '1999-05-06'),
    (3, 'Kim', 2, 4, '2001-07-08'), (4, 'Lou', 3, 2, '1990-09-10');
INSERT INTO cards VALUES (1, 10.5, '{"kind": "red"}'), (3, 40, '{"kind": "yellow"}');
"""
NAMES, JOIN = "SELECT name FROM players", "FROM players p JOIN clubs c ON c.id = club"
BEST = f"{NAMES} WHERE goals = (SELECT max(goals) FROM players)"
RIGHT = [  # a query, a part of it, and that part's replacement
    (f"{NAMES} ORDER BY goals DESC", "DESC", "DESC, name"),
    (f"{NAMES} ORDER BY goals DESC LIMIT 1", "DESC", "DESC, name"),
    ("SELECT name, goals AS n FROM players ORDER BY n DESC LIMIT 1", "DESC", "DESC, 1"),
    (
        "SELECT name, goals FROM players UNION SELECT title, id FROM clubs ORDER BY goals",
        "BY goals",
        "BY 2, 1 DESC",
    ),
    (BEST, BEST, f"{NAMES} ORDER BY goals DESC LIMIT 1"),
    ("SELECT count(*), club FROM players GROUP BY club", "count(*), club", "club, count(*)"),
    (f"{NAMES} WHERE goals > 5", "> 5", ">= 6"),
    ("SELECT name FROM scorers", "scorers", "players WHERE goals > 5"),
    (
        f"SELECT title {JOIN} GROUP BY c.id HAVING count(*) > 50",
        "c.id HAVING count(*) > 50",
        "title HAVING count(*) >= 51",
    ),
    (f"SELECT name {JOIN}", JOIN, "FROM players"),
    (f"SELECT name {JOIN} WHERE town = 'Lyon'", "Lyon", "lyon"),
    (f"SELECT name {JOIN} WHERE title = 'Reds'", "= 'Reds'", "LIKE 'reds'"),
    (f"{NAMES} WHERE born LIKE '2001%'", "born LIKE '2001%'", "strftime('%Y', born) = '2001'"),
    (f"{NAMES} WHERE born > '2000-12-31'", "> '2000-12-31'", ">= '2001-01-01'"),
    (
        f"{NAMES} EXCEPT {NAMES} JOIN cards ON player = id",
        f"EXCEPT {NAMES} JOIN cards ON player = id",
        "WHERE id NOT IN (SELECT player FROM cards)",
    ),
]
LUCKY = [
    (f"{NAMES} GROUP BY name HAVING count(*) >= 2", ">=", ">"),
    (f"{NAMES} WHERE goals > 5", ">", ">="),
    (f"{NAMES} WHERE born < '2000-01-01'", "<", "<="),
    (f"{NAMES} WHERE strftime('%Y', born) > '2000'", ">", ">="),
    (f"{NAMES} WHERE goals > 50", "name FROM players WHERE goals >", "club, id FROM players WHERE name ="),
    (f"{NAMES} ORDER BY goals DESC", "ORDER BY goals DESC", ""),
    (f"{NAMES} ORDER BY goals DESC LIMIT 1", "1", "2"),
    (f"{NAMES} ORDER BY goals LIMIT 50", "50", "51"),
    ("SELECT max(goals) FROM players WHERE name = 'Kim'", "max", "min"),
    (f"{NAMES} WHERE goals > (SELECT avg(goals) FROM players)", ">", ">="),
    (f"SELECT title {JOIN} GROUP BY c.id HAVING count(*) > 50", ">", ">="),
    (f"SELECT title {JOIN} GROUP BY c.id HAVING sum(goals) > 10", ">", ">="),
    (f"SELECT name {JOIN} JOIN cards ON player = p.id WHERE title = 'Reds' AND fine < 20", "<", "<="),
    (f"{NAMES} WHERE goals > 5 INTERSECT {NAMES} WHERE club = 1", "INTERSECT", "UNION"),
    ("SELECT count(DISTINCT player) FROM cards", "DISTINCT", ""),
    ("SELECT sum(fine) FROM cards WHERE details ->> 'kind' = 'red'", "sum", "avg"),
]


@pytest.fixture(scope="module")
def league(tmp_path_factory):
    """Return the schema, and a function that gives both skills' rewards."""
    folder = tmp_path_factory.mktemp("spider")
    (folder / "database/x").mkdir(parents=True)
    schema = load_schema(run_script(folder / "database/x/x.sqlite", SCRIPT))
    parts = "table_names_original column_names_original column_types foreign_keys".split()
    (folder / "tables.json").write_text(json.dumps([{"db_id": "x"} | {part: [] for part in parts}]))
    (folder / "dev.json").write_text(json.dumps([{"db_id": "x", "question": "?", "query": NAMES}]))
    spider = Text2SQL("spider", SpiderWorld(folder))

    def judge(gold, query):
        task = spider.task(Question("x:", "?", gold), 1)
        return score_query(Expected(schema, "?", gold), query), spider.verify(task, query)

    return schema, judge


@pytest.mark.parametrize(("gold", "part", "other"), RIGHT)
def test_a_right_answer_is_paid_in_both_directions(league, gold, part, other):
    query, judge = gold.replace(part, other), league[1]
    assert query != gold and judge(gold, query) == (1, 1)
    if "DESC," not in other and "BY 2," not in other:  # an order that is asked for must hold
        assert judge(query, gold) == (1, 1)


@pytest.mark.parametrize(("gold", "part", "other"), LUCKY)
def test_a_lucky_answer_is_not_paid(league, gold, part, other):
    (schema, judge), query = league, gold.replace(part, other)
    assert has_expected_result(Expected(schema, "?", gold), query) and judge(gold, query) == (0, 0)


@given(st.lists(st.tuples(*[st.integers(0, 1)] * 3), min_size=4, max_size=4))
def test_columns_are_matched_as_by_brute_force(rows):
    orders = [
        sorted(tuple(row[index] for index in order) for row in rows[2:]) for order in permutations(range(3))
    ]
    assert fits([rows[:2]], rows[2:]) == (sorted(rows[:2]) in orders)
