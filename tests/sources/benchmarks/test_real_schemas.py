"""Databases as applications leave them, and folders of sheets. All contents are model-written."""

import sqlite3
from contextlib import closing
from datetime import date

import numpy as np
import pytest
from shop_database import run_script

from symphony_fl.data.errors import DataError
from symphony_fl.learning.executors.sql_guard import SqlError
from symphony_fl.sources.databases.answers import run_query
from symphony_fl.sources.databases.linking import describe_tables
from symphony_fl.sources.databases.reading import Reading
from symphony_fl.sources.databases.schema import load_schema
from symphony_fl.sources.databases.scoring import Expected, score_query
from symphony_fl.sources.databases.sheets import has_linked_sheets
from symphony_fl.sources.databases.skill import LEVELS, DatabaseSkill

PARCELS = """
CREATE TABLE parcels (id INTEGER PRIMARY KEY, weight REAL, due DATE, created_at TIMESTAMP, details TEXT);
INSERT INTO parcels VALUES (1, 2.5, '2020-05-03', 1682899200, '{"colour": "red"}'),
    (2, 12, '2021-02-03', 1706745600, '{}'),
    (3, '', '', 1709251200, '{"colour": "red"}'), (4, 7, '2999-04-04', 1711929600, '{}');
CREATE VIEW colours AS SELECT json_extract(details, '$.colour') AS colour FROM parcels;
"""
USERS = """
CREATE TABLE users (name, pay, password, user_pass, apikey, passwordhash, pw_hash);
INSERT INTO users VALUES ('Ada', 70, 'fake1', 'fake2', 'fake3', 'fake4', 'fake5');
CREATE TABLE api_tokens (key, owner); INSERT INTO api_tokens VALUES ('fake6', 'Ada');
CREATE VIEW logins AS SELECT password AS word FROM users; CREATE VIEW wages AS SELECT pay AS wage FROM users;
"""
SHOP = """
CREATE TABLE customers (id INTEGER PRIMARY KEY, name); INSERT INTO customers VALUES (1, 'Ada'), (2, 'Ben');
CREATE TABLE orders (id INTEGER PRIMARY KEY, customer_id, total); INSERT INTO orders VALUES (1, 1, 10), (2, 1, 20);
CREATE TABLE tickets (customer_id, topic); INSERT INTO tickets VALUES (1, 'refund'), (1, 'refund'), (2, 'delay');
"""


@pytest.fixture
def build(tmp_path):
    return lambda script, **options: load_schema(run_script(tmp_path / "a.db", script), Reading(**options))


@pytest.fixture
def folder(tmp_path, monkeypatch):
    monkeypatch.setenv("SYMPHONY_HOME", str(tmp_path / "home"))
    (tmp_path / "shop").mkdir()
    return tmp_path / "shop"


@pytest.mark.parametrize(
    ("source", "count"),
    [
        ("parcels WHERE weight > 10", 1),
        ("parcels WHERE due IS NULL", 1),
        ("parcels WHERE due = ''", 1),
        ("parcels WHERE due < date('now', 'localtime', '-30 days')", 2),
        ("parcels WHERE due > CURRENT_DATE", 1),
        ("parcels WHERE strftime('%Y', created_at) = '2024'", 3),
        ("parcels WHERE date(created_at, 'unixepoch') >= '2024-01-01'", 3),
        ("parcels WHERE created_at > 1700000000 AND weight > 10", 1),
        ("parcels WHERE details ->> 'colour' = 'red'", 2),
        ("colours WHERE colour = 'red'", 2),
    ],
)
def test_blanks_unix_times_json_and_the_clock(build, source, count):
    schema, sql = build(PARCELS), f"SELECT count(*) FROM {source}"
    result = run_query(schema, sql)
    with closing(sqlite3.connect(schema.source)) as plain:
        assert result.rows == plain.execute(result.sql).fetchall() == [(count,)]
    assert score_query(Expected(schema, "?", sql), sql.replace("*", "1")) == 1


def test_converted_columns_have_their_kind_and_a_note(build):
    schema = build(PARCELS)
    assert [column.kind for column in schema.tables["parcels"].columns[1:4]] == ["number", "date", "date"]
    assert "NULL: 'parcels.weight', 'parcels.due'" in str(schema.notes) and "colours" in schema.tables


@pytest.mark.parametrize("index", ["", "CREATE INDEX names ON contacts (name)"])
def test_an_applications_collation_is_replaced(tmp_path, index):
    with closing(sqlite3.connect(tmp_path / "a.db")) as database:
        database.create_collation("LOCALIZED", lambda first, second: (first < second) - (first > second))
        database.execute("CREATE TABLE contacts (name TEXT COLLATE LOCALIZED)")
        database.executescript(f"INSERT INTO contacts VALUES ('Ada'), ('Ben'), ('Cy'); {index}")
    assert run_query(load_schema(tmp_path / "a.db"), "SELECT * FROM contacts WHERE name = 'Cy'").rows == [
        ("Cy",)
    ]


def test_secrets_reach_no_sample_and_no_answer(build):
    schema = build(USERS)
    assert "fake" not in str([column.cells for table in schema.tables.values() for column in table.columns])
    assert run_query(schema, "SELECT * FROM users")[1:] == (("name", "pay"), [("Ada", 70)])
    for sql in (
        "key FROM api_tokens",
        "* FROM main.users",
        "* FROM logins",
        "name FROM users WHERE pw_hash > 'f'",
    ):
        with pytest.raises(SqlError, match="tasks.rows.reveal"):
            run_query(schema, f"SELECT {sql}")
    assert run_query(build("", reveal=("*.key",)), "SELECT key FROM api_tokens").rows == [("fake6",)]


def test_excluded_names_reach_no_prompt_and_no_answer(build):
    schema = build(USERS, exclude=("API_*", "users.p*"))
    assert describe_tables(schema, "Whose pay is 70?") == "users(name, user_pass, apikey)"
    assert run_query(schema, "SELECT u.* FROM users u").rows == [("Ada",)]
    for sql in ("pay FROM users", "wage FROM wages", "count(*) FROM api_tokens"):
        with pytest.raises(SqlError, match="forbidden"):
            run_query(schema, f"SELECT {sql}")


def test_keys_are_inferred_from_values_but_not_from_any_small_numbers(build):
    schema = build(
        """CREATE TABLE books (id INTEGER PRIMARY KEY, title); INSERT INTO books VALUES (1, 'Salt'), (2, 'Tide');
        CREATE TABLE authors (aid, name); INSERT INTO authors VALUES (1, 'Mara'), (2, 'Otto');
        CREATE TABLE lands (code); INSERT INTO lands VALUES ('MT'), ('SE'), ('FR'), ('AT');
        CREATE TABLE credits (book, aid, market, stars, author);
        INSERT INTO credits VALUES (1, 1, 'MT', 1, 8), (2, 1, 'SE', 2, 9), (2, 2, 'FR', 1, 8), (1, 2, 'AT', 1, 1);"""
    )
    assert [(*link.columns, link.parent) for link in schema.links] == [
        ("book", "books"),
        ("aid", "authors"),
        ("market", "lands"),
    ]


def test_no_target_joins_two_children_of_a_table(build):
    skill = DatabaseSkill("shop", str(build(SHOP).source), "train", "sql", "", "", 96)
    rng = np.random.default_rng(0)
    for sql in (skill.generate(rng, LEVELS["join"]).answer for _ in range(60)):
        assert not ("orders" in sql and "tickets" in sql and sql.count("JOIN") > 1)


def add_tables(count):
    return "".join(f"CREATE TABLE log{index} (customer_id, b, c, d, e, f);" for index in range(count))


def test_an_ordinary_schema_is_a_shared_prefix_and_the_earlier_format_is_kept(build):
    schema, question = build(add_tables(5) + SHOP), "Which tickets has Ada?"
    whole, values = describe_tables(schema, ""), "\nValues: customers.name = 'Ada'"
    assert whole.count("(") == 8 and describe_tables(schema, question) == whole + values
    assert describe_tables(build("", linking="words"), question) == (
        f"customers(id, name); tickets(customer_id, topic); tickets.customer_id = customers.id{values}"
    )


def test_a_single_table_has_the_same_prompt_in_both_formats(build):
    script = f"CREATE TABLE wide ({', '.join(f'c{index}' for index in range(40))})"
    text = describe_tables(build(script), "c39?")
    assert text == describe_tables(build("", linking="words"), "c39?") and text.endswith("c22, c39)")


def test_a_large_schema_shows_the_tables_that_a_question_implies(build):
    schema = build(f"{add_tables(30)}{SHOP}CREATE TABLE lines (order_id, quantity, price)")
    text = describe_tables(schema, "top customers by spending")
    assert all(f"{name}(" in text for name in ("customers", "orders", "lines")) and text.count("(") == 8


def test_a_folder_of_sheets_is_a_database_that_follows_its_files(folder):
    import openpyxl

    workbook = openpyxl.Workbook()
    sheets = {
        "orders": [("customer_id", "total", "day"), (1, 2.5, date(2024, 3, 1))],
        "notes": [("line",), ("x",)],
    }
    for title, rows in sheets.items():
        list(map(workbook.create_sheet(title).append, rows))
    workbook.save(folder / "sales.xlsx")
    assert not has_linked_sheets(str(folder))
    for name in ("Ada", "Renée"):
        (folder / "customers.csv").write_text(f"id;name;password\n1;{name};fake1\n", encoding="utf-8-sig")
        schema = load_schema(folder)
        sql = f"SELECT name, total, day FROM orders JOIN customers ON {schema.links[0].to_sql()}"
        assert run_query(schema, sql).rows == [(name, 2.5, "2024-03-01")]
    assert has_linked_sheets(str(folder)) and b"fake1" not in schema.file.read_bytes()


@pytest.mark.parametrize(
    ("texts", "cells", "warns"),
    [
        ("$1,200.50|(3)|N/A|", [1200.5, -3, None, None], False),
        ("1.200,5 €|7", [1200.5, 7], False),
        ("007|120", ["007", "120"], False),
        ("1|2|TBD", [1, 2, "TBD"], False),
        ("1|2|3|4b", ["1", "2", "3", "4b"], True),
        ("01/02/2024|31/01/2024 1:05 PM", ["2024-02-01", "2024-01-31 13:05:00"], False),
    ],
)
def test_cells_of_a_sheet_get_types(folder, texts, cells, warns):
    (folder / "t.csv").write_text(
        "x;y\n" + "".join(f"{text};a\n" for text in texts.split("|")), encoding="utf-8"
    )
    schema = load_schema(folder)
    assert [cell for (cell,) in run_query(schema, "SELECT x FROM t").rows] == cells
    assert ("warning: t.csv, column 'x'" in str(schema.notes)) == warns


@pytest.mark.parametrize(
    ("last", "message"),
    [("b,01/02/2024", "YYYY-MM-DD"), ("b,1,2", "more cells"), ("Total,3", "counted twice")],
)
def test_a_sheet_that_would_give_wrong_answers_is_rejected(folder, last, message):
    (folder / "t.csv").write_text(f"x,y\na,2024-01-01\n{last}\n")
    with pytest.raises(DataError, match=f"t.csv.*row 3.*{message}"):
        load_schema(folder)


@pytest.mark.parametrize("text", ["1,200", "1.200"])
def test_a_number_that_nothing_decides_is_rejected_between_semicolons(folder, text):
    (folder / "t.csv").write_text(f"x;y\n{text};a\n7;b\n")
    with pytest.raises(DataError, match=r"t\.csv, column 'x', row 2.* may be .*two decimals"):
        load_schema(folder)


@pytest.mark.parametrize("content", ['x,y\n"1,200",a\n', "x;y\n1,200;7.00\n", "x;y\n1.200;7,00\n"])
def test_commas_between_cells_or_another_number_decide_the_decimal_mark(folder, content):
    (folder / "t.csv").write_text(content)
    assert run_query(load_schema(folder), "SELECT x FROM t").rows == [(1200,)]


def test_a_query_that_reads_unix_times_itself_is_judged_on_variants(build):
    expected = Expected(build(PARCELS), "?", "SELECT id FROM parcels WHERE created_at >= 1704067200")
    queries = [expected.sql.replace(*pair) for pair in (("1704067200", "'2024-01-01'"), (">=", ">"))]
    assert [score_query(expected, query) for query in queries] == [1, 0]
