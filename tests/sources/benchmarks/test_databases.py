"""A user's SQLite file as a skill: its schema, prompts, generated queries, scores and questions."""

import hashlib
import re
import sqlite3
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from shop_database import list_age_questions, run_script, write_questions, write_shop

from symphony_fl.learning.skills import SkillError
from symphony_fl.learning.skills.datasets.row_sets import Partition
from symphony_fl.sources.databases import linking
from symphony_fl.sources.databases.names import contains_words, quote_name, spell_cell, split_words
from symphony_fl.sources.databases.results import describe_result
from symphony_fl.sources.databases.shapes import SHAPES
from symphony_fl.sources.databases.skill import LEVELS, OWNER_LEVEL, DatabaseSkill


def build_skill(path, **options):
    return DatabaseSkill("shop", str(path), "train", "sql", "", "", 96, **options)


@pytest.fixture(scope="module")
def shop(tmp_path_factory):
    return build_skill(write_shop(tmp_path_factory.mktemp("shop #1?") / "shop.sqlite"))


def score(shop, tmp_path, row, completion):
    skill = replace(shop, test=write_questions(tmp_path / "test.jsonl", [row]))
    return skill.verify(skill.test_tasks()[0], completion)


def test_the_schema_has_kinds_views_and_foreign_keys(shop):
    kinds = {
        column.name: column.kind
        for name in ("customers", "order")
        for column in shop.schema.tables[name].columns
    }
    assert kinds == {
        **dict.fromkeys(["id", "customer_id"], "key"),
        **dict.fromkeys(["name", "Home City", "group"], "text"),
        **{"age": "number", "total": "number", "placed": "date", "photo": "other"},
    }
    assert shop.schema.tables["big_orders"].size == 29
    assert [link.to_sql() for link in shop.schema.links] == ['"order".customer_id = customers.id']


@pytest.mark.parametrize(
    ("name", "quoted"),
    [
        ("price", False),
        ("größe", False),
        ("order", True),
        ("null", True),
        ("current_date", True),
        ("2020", True),
    ],
)
def test_names_are_quoted_only_where_sqlite_needs_it(name, quoted):
    assert quote_name(name) == (f'"{name}"' if quoted else name)


@pytest.mark.parametrize("shape", SHAPES)
def test_generated_questions_hold_their_values_and_their_queries_return_rows(shop, shape):
    rng = np.random.default_rng(0)
    with closing(sqlite3.connect(shop.path)) as database:
        for _ in range(25):
            draft = shop.draw_draft(rng, LEVELS[shape])
            task, words = shop.build_task(draft), split_words(draft.question)
            assert database.execute(task.answer).fetchall()
            assert task.difficulty == LEVELS[shape] and ("JOIN" in task.answer) == (shape == "join")
            assert all(quote_name(column.name) in task.prompt for column in draft.query.columns)
            for value in (value for one in draft.query.filters for value in one.values):
                assert contains_words(words, split_words(spell_cell(value)))
            assert shop.verify(task, f"```sql\n{task.answer.replace('SELECT', 'select')};\n```") == 1


def test_generation_covers_nulls_and_dates_and_is_seeded(shop):
    runs = [[shop.generate(rng).answer for _ in range(400)] for rng in map(np.random.default_rng, (1, 1))]
    assert runs[0] == runs[1]
    for part in ("IS NULL", "strftime", "BETWEEN", "GROUP BY", "LIMIT 1", "big_orders", "John''s"):
        assert part in "\n".join(runs[0])


def test_held_out_queries_are_never_trained_on(shop):
    held_out = {task.answer for task in shop.draw_held_out(np.random.default_rng(0), 40)}
    rng = np.random.default_rng(0)
    assert len(held_out) > 20 and not held_out & {shop.generate(rng).answer for _ in range(400)}


def test_names_and_cells_that_look_like_code_stay_text(tmp_path):
    path = run_script(
        tmp_path / "odd.db",
        """CREATE TABLE "a{0}""; DROP" ("{x} by" TEXT, "b'c" TEXT, n INT);
        INSERT INTO "a{0}""; DROP" VALUES ('{y}', 'x''; --', 1), ('{0!r}', 'z', 2), ('w', 'z', 3), ('v', 'u', 4);""",
    )
    before, skill, rng = Path(path).read_bytes(), build_skill(path), np.random.default_rng(0)
    tasks = [skill.generate(rng) for _ in range(100)]
    assert all(skill.verify(task, task.answer.replace("SELECT", "select")) for task in tasks)
    assert Path(path).read_bytes() == before


def test_a_prompt_shows_named_cells_in_the_databases_spelling(shop):
    prompt = shop.request("how old is ada3 quill from SAO PAULO?").prompt
    assert """Values: customers.name = 'Ada3 Quill', customers."Home City" = 'São Paulo'\n""" in prompt
    assert shop.request(prompt).prompt == prompt


def test_a_wide_and_long_schema_is_cut_to_the_question(tmp_path):
    columns = ", ".join(f"measure_{index} INT DEFAULT {index}" for index in range(300))
    script = f"""CREATE TABLE readings ({columns}, station_id INT, humidity INT DEFAULT 3);
        CREATE TABLE stations (id INT, name TEXT); INSERT INTO readings (station_id) VALUES (1), (2);
        WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 5000)
        INSERT INTO stations SELECT i, 'peak' || i FROM n;"""
    script += "".join(f"CREATE TABLE other{index} (x, y);" for index in range(30))
    skill = build_skill(run_script(tmp_path / "wide.db", script))
    tables, values = skill.request("What is the humidity at Peak4999?").prompt.splitlines()[1:3]
    assert tables.count(",") == linking.WHOLE_COLUMNS - 2 and "humidity" in tables and "other" not in tables
    assert (
        tables.endswith("readings.station_id = stations.id")
        and values == "Values: stations.name = 'peak4999'"
    )
    assert "inferred from names" in skill.schema.notes[0]


ONE = {"question": "How many customers are 23?", "sql": "SELECT count(*) FROM customers WHERE age = 23"}


@pytest.mark.parametrize("row", [ONE, {"question": ONE["question"], "result": 1}])
@pytest.mark.parametrize(
    ("completion", "expected"),
    [
        ("SELECT COUNT(name) FROM customers WHERE age = 23", 1),
        ("SELECT count(*) FROM customers c WHERE c.age = '23'", 1),
        (
            "WITH x(n) AS (SELECT count(*) FROM customers WHERE age = abs(23) COLLATE NOCASE) SELECT n FROM x",
            1,
        ),
        ("SELECT 1", 0),
        ("SELECT 1 FROM customers WHERE age = 23", 0),
        ("SELECT count(*)", 0),
        ("SELECT count(*) FROM customers WHERE age = 26", 0),
        ("SELECT min(id) + 1 FROM customers", 0),
        ("DELETE FROM customers", 0),
        ("", 0),
    ],
)
def test_luck_earns_nothing(shop, tmp_path, row, completion, expected):
    assert score(shop, tmp_path, row, completion) == expected


def test_a_quoted_text_is_not_mistaken_for_a_column(shop, tmp_path):
    row = list_age_questions(1)[0]
    assert score(shop, tmp_path, row, 'SELECT "Ada0 Quill" FROM customers WHERE age = 20') == 0
    assert score(shop, tmp_path, row, 'SELECT "name" FROM customers WHERE age = 20') == 1


@pytest.mark.parametrize(
    "result", [[["Ada1 Quill", 23]], ["Ada1 Quill", "23"], '[{"n": "Ada1 Quill", "a": 23.0}]']
)
def test_a_result_may_be_rows_cells_or_json(shop, tmp_path, result):
    row = {"Question": "Name and age of the 23 year old?", "Answer": result}
    assert score(shop, tmp_path, row, "SELECT name, age FROM customers WHERE age = 23") == 1


@pytest.mark.parametrize(
    ("typed", "right", "wrong"),
    [
        ("64,5", [64.5], [645]),
        ("3,569", [3569], [3, 569]),
        ("$2,267.00", [2267], [2.267]),
        ("-1.200,50 €", [-1200.5], [1200.5]),
        ("0,125", [0.125], [125]),
        ("1.500", [1.5], [15]),
        ("12%", [12], [13]),
        ("3,569", ["3,569"], ["3,56"]),
        ("[(114.5,)]", [114.5], [114]),
        ("['Ada', 'Ben']", ["Ben", "Ada"], ["Ada"]),
        ("Ada, Ben", ["Ben", "Ada"], ["Ada"]),
    ],
)
def test_a_result_is_read_as_people_type_it(tmp_path, typed, right, wrong):
    script = "".join(
        f"CREATE TABLE {name} (cell); INSERT INTO {name} VALUES {', '.join(f'({cell!r})' for cell in cells)};"
        for name, cells in (("good", right), ("bad", wrong))
    )
    skill, row = build_skill(run_script(tmp_path / "t.db", script)), {"question": "Which?", "result": typed}
    assert [score(skill, tmp_path, row, f"SELECT cell FROM {name}") for name in ("good", "bad")] == [1, 0]


def test_unusable_questions_are_reported_by_row(shop, tmp_path):
    rows = [
        ONE | {"note": "x"},
        {"question": "a?", "sql": "SELECT nope FROM customers"},
        {"question": "b?", "result": []},
        {"question": "c?", "result": 1, "table": "nope"},
        {"question": "d?", "result": 1, "database": "nope.db"},
        {"question": "e?", "sql": "DROP TABLE customers"},
        {"question": "f?", "result": "03.03.2022"},
        ONE | {"result": 2},
        ONE | {"table": "order"},
        {"question": "g?", "sql": "SELECT random() FROM customers"},
    ]
    examples = replace(shop, test=write_questions(tmp_path / "test.jsonl", rows)).load_test().examples
    assert len(examples) == 1 and "'note'" in str(examples.report())
    for (number, reason), part in zip(
        examples.skipped,
        [
            "no such column",
            "empty result",
            "'nope'",
            "no such file",
            "not a SELECT",
            "2024-01-31",
            "its result",
            "reads",
            "not authorized",
        ],
        strict=True,
    ):
        assert part in reason and number > 1


def test_questions_go_to_the_agent_that_has_their_tables(shop, tmp_path):
    pets = run_script(
        tmp_path / "pets.db", "CREATE TABLE pets (name, legs); INSERT INTO pets VALUES ('Rex', 4);"
    )
    rows = [*list_age_questions(3), {"question": "Legs of Rex?", "result": 4, "table": "PETS"}]
    test = write_questions(tmp_path / "test.jsonl", [ONE])
    skill = replace(
        shop, source="", files=(pets, shop.path), questions=write_questions(tmp_path / "q.jsonl", rows)
    )
    agents = [replace(skill, agent=agent, test=test) for agent in range(2)]
    assert [(len(one.own_rows), one.share_with_sql) for one in agents] == [(1, 0), (3, 1)]
    task = agents[0].generate(np.random.default_rng(0))
    assert (
        task.difficulty == OWNER_LEVEL
        and agents[1].verify(task, "SELECT legs FROM pets WHERE name = 'Rex'") == 1
    )


def test_agents_may_get_disjoint_tables_or_shapes(shop):
    def divide(column):
        return [
            replace(shop, partition=Partition("column", column, agents=2), agent=n).generator
            for n in range(2)
        ]

    assert sorted(one.tables for one in divide("table")) == [("big_orders",), ("customers", "order")]
    assert sorted(shape for one in divide("shape") for shape in one.shapes) == sorted(SHAPES)


def test_rows_in_a_write_ahead_log_are_seen(tmp_path):
    skill = build_skill(write_shop(tmp_path / "live.db"))
    with closing(sqlite3.connect(skill.path, isolation_level=None)) as application:
        application.execute("PRAGMA journal_mode = WAL")
        digest = hashlib.sha256(Path(skill.path).read_bytes()).digest()
        for count in (13, 14):
            application.execute("INSERT INTO customers (name) VALUES ('New')")
            assert describe_result(skill.schema, "SELECT count(*) FROM customers") == f"{count}\n(1 row)"
        assert hashlib.sha256(Path(skill.path).read_bytes()).digest() == digest


def test_unreadable_tables_are_left_out_with_a_reason(tmp_path):
    path = write_shop(tmp_path / "shop.db")
    run_script(
        path,
        """CREATE VIEW dice AS SELECT random() AS roll FROM customers; CREATE TABLE gone (x); CREATE TABLE bare (x);
        CREATE TABLE django_session (x);
        CREATE VIEW broken AS SELECT x FROM gone; DROP TABLE gone; CREATE VIRTUAL TABLE search USING fts5(body);""",
    )
    skill = build_skill(path)
    assert skill.generator.tables == ("customers", "order", "big_orders")
    assert all(
        f"'{name}'" in str(skill.schema.notes)
        for name in ("dice", "broken", "search", "bare", "django_session")
    )


@pytest.mark.parametrize(
    ("content", "message"),
    [
        (None, "no such file"),
        (b"", "not an SQLite"),
        (b"CREATE TABLE t (x);", "dump"),
        ("cut", "malformed"),
        ("bare", "no table"),
    ],
)
def test_a_bad_file_is_named(tmp_path, content, message):
    path = tmp_path / "bad.sqlite"
    if content == "cut":
        path.write_bytes(Path(write_shop(tmp_path / "whole.db")).read_bytes()[:3000])
    elif content == "bare":
        run_script(path, "CREATE TABLE t (x)")
    elif content is not None:
        path.write_bytes(content)
    with pytest.raises(SkillError, match=f"bad.sqlite.*{message}"):
        build_skill(path).load_rows()


def test_results_are_shown_bounded_and_printable(shop):
    lines = describe_result(
        shop.schema, 'SELECT id, nullif(id, id), char(27) || "group" FROM "order"'
    ).splitlines()
    assert len(lines) == 21 and lines[0].startswith("0 | NULL | ?") and lines[-1] == "(first 20 of 60 rows)"
    assert (
        describe_result(shop.schema, "SELECT nope FROM customers")
        == "(the query failed: no such column: nope)"
    )


def test_an_unknown_quoted_name_is_flagged(shop):
    assert "unknown name" in describe_result(shop.schema, 'SELECT "older" FROM customers LIMIT 1')


def draw_tasks(skill, shape, count=60):
    rng = np.random.default_rng(0)
    return [skill.generate(rng, shape and LEVELS[shape]) for _ in range(count)]


def test_no_generated_result_depends_on_the_order_of_ties(tmp_path):
    script = (
        "CREATE TABLE kids (name, age); INSERT INTO kids VALUES ('Al', 3), ('Bo', 3), ('Cy', 2), ('Di', 5)"
    )
    queries = {
        task.answer for task in draw_tasks(build_skill(run_script(tmp_path / "p.db", script)), "order")
    }
    assert queries and all(query.endswith("LIMIT 1") for query in queries)


@pytest.mark.parametrize(
    ("question", "values"),
    [("AB-", "blood = 'AB-'"), ("ab+ or", "blood = 'AB+'"), ("-50", "debt = -50"), ("-7", None)],
)
def test_values_that_differ_only_in_a_sign_are_told_apart(tmp_path, question, values):
    script = (
        "CREATE TABLE donors (blood, debt); INSERT INTO donors VALUES ('AB+', 50), ('AB-', -50), ('AB', 7)"
    )
    prompt = build_skill(run_script(tmp_path / "d.db", script)).request(f"Who has {question}?").prompt
    assert f"Values: {values}\n" in prompt if values else "Values" not in prompt


@pytest.fixture(scope="module")
def flights(tmp_path_factory):
    script = """CREATE TABLE airports (id INTEGER PRIMARY KEY, name TEXT, api_key TEXT, manual TEXT);
        INSERT INTO airports VALUES (0, 'Orly', 'k3y0', hex(zeroblob(60000))), (1, 'Tegel', 'k3y1', 'none');
        CREATE TABLE flights (origin_id REFERENCES airports, destination_id REFERENCES airports,
            departed, is_late, seats);
        WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n LIMIT 10400)
        INSERT INTO flights SELECT i % 2, i % 3 % 2, datetime(1.7e9 + 4000 * i, 'unixepoch'), i % 2, i % 90 FROM n;"""
    return build_skill(run_script(tmp_path_factory.mktemp("flights") / "flights.db", script))


def test_each_of_two_keys_to_one_table_is_named(flights):
    tasks = draw_tasks(flights, "join", 12)
    roles = [next(role for role in ("origin", "destination") if role in task.answer) for task in tasks]
    assert len(set(roles)) == 2
    assert all(
        role in task.example.columns["question"].lower() for role, task in zip(roles, tasks, strict=True)
    )


def test_times_are_compared_by_day_flags_by_equality_and_secrets_never(flights):
    tasks = draw_tasks(flights, None, 24)
    queries = "\n".join(task.answer for task in tasks)
    assert "date(departed)" in queries and not re.search(
        r"departed [<=>B]|is_late [<>B]|api_key|manual", queries
    )
    assert set(flights.schema.tables["flights"].columns[3].cells) == {0, 1}
    assert "k3y" not in flights.request("Whose api key is k3y0?").prompt.partition("Question")[0]
    assert "airports.api_key" in str(flights.schema.notes)


def test_only_generated_questions_see_the_leading_rows_of_a_large_table(flights, tmp_path):
    assert describe_result(
        flights.schema, flights.schema.limit_rows("SELECT count(*) FROM Flights")
    ).startswith("10000")
    assert score(
        flights, tmp_path, {"question": "How many flights?", "result": 10400}, "SELECT count(*) FROM flights"
    )
    for task in draw_tasks(flights, "count", 3):
        assert flights.verify(task, f"WITH x AS ({task.answer}) SELECT * FROM x") == 1


@pytest.mark.parametrize(
    ("row", "completion", "expected"),
    [
        ({"question": "Mean total?", "result": 49.3}, 'SELECT avg(total) + 0.01 FROM "order"', 1),
        (
            {"question": "Orders in March 2022?", "result": 5},
            "SELECT count(*) FROM `order` WHERE placed LIKE '2022-03%'",
            1,
        ),
        ({"question": "How many adults?", "result": 12}, "SELECT count(*) FROM customers WHERE age >= 18", 1),
        (ONE, "SELECT id FROM customers WHERE age = 23", 0),
        (ONE | {"sql": "-- one\nSELECT count(*)\n FROM customers /* ' */ WHERE age = 23;"}, ONE["sql"], 1),
    ],
)
def test_other_ways_to_write_a_result_or_a_query(shop, tmp_path, row, completion, expected):
    assert score(shop, tmp_path, row, completion) == expected


def test_printed_objects_in_a_result_are_reported_by_row(shop, tmp_path):
    test = write_questions(tmp_path / "test.jsonl", [ONE, {"question": "a?", "result": "[(Decimal('1'),)]"}])
    ((number, reason),) = replace(shop, test=test).load_test().examples.skipped
    assert number == 2 and "write it as JSON" in reason


def test_accuracy_on_real_questions_uses_the_real_data_and_the_reward_its_variants(shop, tmp_path):
    row = {"question": "Who is over 30?", "sql": "SELECT name FROM customers WHERE age > 30"}
    skill = replace(shop, test=write_questions(tmp_path / "test.jsonl", [row]))
    texts = [row["sql"].replace(">", operator) for operator in (">", ">=", "<")]
    assert skill.score(skill.test_tasks() * 3, texts) == ([1, 0, 0], [1, 1, 0])
