"""Rows as answers: from a real PostgreSQL server, in `predict`, and from exports."""

import json
import os
import shutil
import subprocess
import sys
from dataclasses import replace
from pathlib import Path

import psycopg
import pytest
from empty_store import empty_store
from postgres_server import start_postgres
from shop_database import answer_with, run_script, write_questions, write_shop

import symphony_fl as sf
from symphony_fl.build.components import build_row_skill
from symphony_fl.build.learners import recipe_policy
from symphony_fl.build.preflight import preflight
from symphony_fl.cli.main import main
from symphony_fl.config.allowed import Allowed
from symphony_fl.config.paths import name_password_variable, take_password
from symphony_fl.config.recipe import RecipeError
from symphony_fl.data.errors import DataError, RowError
from symphony_fl.edge.bindings import parse_bindings
from symphony_fl.environment import hide_password
from symphony_fl.learning.executors.sql import same_result
from symphony_fl.learning.executors.sql_guard import SqlError, SqlLimits
from symphony_fl.learning.skills import SkillError
from symphony_fl.serving.answer_reader import AnswerReader
from symphony_fl.serving.input_rows import RowRenderer
from symphony_fl.sources.databases.answers import run_query
from symphony_fl.sources.databases.linking import describe_tables
from symphony_fl.sources.databases.postgres import SNAPSHOT_ROWS, query_server
from symphony_fl.sources.databases.reading import Reading
from symphony_fl.sources.databases.schema import load_schema
from symphony_fl.sources.databases.scoring import Expected, score_execution
from symphony_fl.sources.databases.snapshots import MANIFEST

FEW = "tasks.held_out=2"  # a plan generates its held-out questions, which takes most of its time
QUICK = "--agents 1 --in-process rounds=1 learner.samples=2 tasks.held_out=2 tracking.plots=false".split()
QUICK += ["learner.steps=1", "tasks.validation=2", "tasks.rows.candidates=2"]
SCRIPT = """
CREATE TYPE tier AS ENUM ('gold', 'basic');
CREATE TABLE "Customers" (id int PRIMARY KEY, "Name" text, tier tier, active bool, password text, notes text);
CREATE TABLE orders (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), buyer int REFERENCES "Customers",
    total numeric(8, 2), placed timestamptz, details jsonb, seen_at bigint);
CREATE TABLE pages (id serial PRIMARY KEY); CREATE TABLE visits (target int REFERENCES pages);
CREATE SCHEMA archive; CREATE TABLE archive.old (x int);
INSERT INTO "Customers" VALUES (1, 'Ada', 'gold', true, 'fake1', 'fake2'), (2, 'O''Neil', 'basic', false, '', '');
INSERT INTO orders VALUES (DEFAULT, 1, 10.5, '2023-12-31 23:30-02', '{"n": 12, "c": "red"}', 1706745600),
    (DEFAULT, 1, 20, '2022-02-03', '{"n": 3}', 1682899200), (DEFAULT, 2, NULL, '2999-01-01', NULL, NULL);
INSERT INTO pages SELECT generate_series(1, 6000); INSERT INTO visits VALUES (7);
"""
TYPED = """
CREATE SCHEMA typed; SET search_path = typed; CREATE EXTENSION citext;
CREATE TYPE level AS ENUM ('low', 'medium', 'high');
CREATE TABLE customers (id int PRIMARY KEY, profile jsonb, email citext, password text);
INSERT INTO customers SELECT i, jsonb_build_object('seats', i % 120), 'Ann' || i, 'fake' FROM generate_series(1, 300) i;
CREATE TABLE orders (id int PRIMARY KEY, customer_id int REFERENCES customers, status text, priority level,
    handling interval, paid bool);
INSERT INTO orders SELECT i, i, CASE WHEN i <= 9 THEN 'Refunded' ELSE 'Open' END, (enum_range(NULL::level))[1 + i % 3],
    (2 + i % 28) * interval '1 day', i % 2 = 0 FROM generate_series(1, 120) i;
CREATE VIEW late AS SELECT handling FROM orders;
CREATE FOREIGN DATA WRAPPER idle; CREATE SERVER nowhere FOREIGN DATA WRAPPER idle;
CREATE FOREIGN TABLE remote (x int) SERVER nowhere;
"""


@pytest.fixture(scope="module")
def url(tmp_path_factory):
    with start_postgres() as address, pytest.MonkeyPatch.context() as patch:
        patch.setenv("SYMPHONY_HOME", str(tmp_path_factory.mktemp("home")))
        with psycopg.connect(address) as connection:
            connection.execute(SCRIPT)
        yield address


@pytest.fixture
def schema(url):
    return load_schema(url, Reading(exclude=("*.notes",)))


@pytest.mark.parametrize(
    ("typed", "stored", "password"),
    [
        ("ann:Qx7%40@localhost/db", "ann@localhost/db", "Qx7@"),
        ("ann:a/b@c#d? Qx7@localhost:5/db", "ann@localhost:5/db", "a/b@c#d? Qx7"),
        ("localhost:5/db?password=a@Qx7&user=a@b", "localhost:5/db?user=a@b", "a@Qx7"),
        ("ann@[::1]:5/db?sslmode=require&password=Qx7", "ann@[::1]:5/db?sslmode=require", "Qx7"),
    ],
)
def test_a_password_is_taken_out_of_a_url(typed, stored, password):
    assert take_password(f"postgres://{typed}") == f"postgres://{stored}"
    assert os.environ.pop(name_password_variable(f"postgres://{stored}", "password")) == password
    assert "Qx7" not in hide_password(f"cannot read postgres://{typed}")


@pytest.mark.integration
@pytest.mark.parametrize(
    "sql",
    [
        "SELECT * FROM orders ORDER BY total",
        "SELECT name, sum(total) AS spent FROM customers c JOIN orders ON buyer = c.id GROUP BY c.id HAVING spent > 1",
        "SELECT count(*) FROM orders JOIN customers ON name = buyer OR buyer IN (SELECT tier FROM customers)",
        "SELECT placed, max(total) FROM orders",
        "SELECT tier FROM customers WHERE active = 1 AND name LIKE 'a%' AND tier NOT LIKE 'B%'",
        """SELECT id / 3, id / 0 FROM customers WHERE name = "O'Neil" AND active = FALSE""",
        "SELECT name FROM customers WHERE active AND NOT id = 2",
        "SELECT round(avg(total), 1), CAST(min(total) AS INT), sum(total > 11) FROM orders",
        "SELECT strftime('%Y-%m', placed), count(*) FROM orders GROUP BY 1 ORDER BY 1",
        "SELECT date(placed, 'start of month', '+1 day'), julianday(placed) FROM orders ORDER BY 1",
        "SELECT count(*) FROM orders WHERE placed < date('now', '-30 days') AND placed < CURRENT_DATE",
        "SELECT date(seen_at) FROM orders WHERE seen_at >= '2024-01-01'",
        "SELECT details ->> 'c' FROM orders WHERE json_extract(details, '$.n') > 5",
        "SELECT CAST(id AS REAL) / active, CAST(id AS REAL) / 3 FROM customers ORDER BY CAST(id AS REAL) / 3 DESC",
        "SELECT buyer, CAST(SUM(buyer) AS REAL) / SUM(total) FROM orders GROUP BY 1 ORDER BY 1",
        "SELECT 100.0 * COUNT(CASE WHEN total > 11 THEN 1 END) / COUNT(*) FROM orders",
        "SELECT CAST(COUNT(CASE WHEN tier = 'gold' THEN 1 END) AS REAL) / COUNT(DISTINCT tier) FROM customers",
        "SELECT CAST(COUNT(*) AS REAL) / (SELECT COUNT(*) FROM customers) FROM orders",
        "SELECT AVG(julianday(placed) - julianday(seen_at)) FROM orders",
        "SELECT id FROM customers EXCEPT SELECT buyer FROM orders WHERE total > (SELECT avg(total) FROM orders)",
    ],
)
def test_the_server_answers_as_sqlite_does(schema, sql):
    expected = schema.open().query(sql)
    assert expected and same_result(expected, run_query(schema, sql).rows, ordered=True)


@pytest.fixture(scope="module")
def typed(url):
    """A database of which the copy holds 50 rows per table."""
    with psycopg.connect(url) as connection:
        connection.execute(TYPED)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("symphony_fl.sources.databases.postgres.SNAPSHOT_ROWS", 50)
        address = f"{url}?options=-csearch_path%3Dtyped"
        load_schema(address)
    return address


@pytest.mark.integration
@pytest.mark.parametrize(
    ("query", "cells"),
    [
        ("COUNT(*) FROM customers WHERE NOT EXISTS (SELECT * FROM orders)", [180]),
        ("COUNT(*) FROM orders WHERE status = 'refunded'", [9]),
        ("COUNT(*) FROM customers WHERE status = 'refunded'", [9]),
        ("COUNT(*) FROM orders WHERE status = 'it''s 5%; --\\'", [0]),
        ("MAX(priority) FROM orders", ["high"]),
        ("DISTINCT priority FROM orders WHERE priority > 'low' ORDER BY priority", ["medium", "high"]),
        ("upper(priority) FROM orders WHERE id = 1 OR priority = 'unheard of'", ["MEDIUM"]),
        ("COUNT(*) FROM orders WHERE priority = (SELECT MAX(priority) FROM orders)", [40]),
        ("MAX(handling) FROM orders", ["29 days"]),
        ("AVG(handling) FROM orders WHERE id < 4", ["4 days"]),
        ("MAX(profile ->> 'seats') FROM customers", [119]),
        ("COUNT(*) FROM orders WHERE paid IS TRUE", [60]),
        ("SUM(CASE WHEN paid THEN 1 END) FROM orders WHERE paid = 'true'", [60]),
        ("id FROM customers WHERE email BETWEEN 'ann7' AND 'ANN7'", [7]),
    ],
)
def test_the_server_keeps_its_types_and_spellings(typed, query, cells):
    answer = answer_with(load_schema(typed, Reading(composes=True)), "?", f"SELECT {query}")
    assert answer.cells == cells and "/*" not in answer.sql


@pytest.mark.integration
def test_real_questions_see_the_rows_beyond_the_sample(typed):
    schema = load_schema(typed, Reading("full", composes=True))
    assert describe_tables(schema, "Refunded ones?").endswith("orders.status = 'Refunded'")
    gold = "SELECT COUNT(*) FROM orders WHERE status = 'Refunded'"
    queries = [gold.replace("*", "id"), f"{gold} AND paid"]
    assert [score_execution(Expected(schema, "?", gold), query) for query in queries] == [1, 0]
    assert b"fake" not in schema.file.read_bytes()


@pytest.mark.integration
def test_the_copy_has_indexes_and_lists_what_it_omits(typed):
    schema = load_schema(typed)
    assert b'ON "orders" ("customer_id")' in schema.file.read_bytes() and schema.tables["late"].is_view
    assert "'typed.remote'" in str(schema.notes) and "'archive.old'" in str(schema.notes)


@pytest.mark.integration
def test_a_view_of_a_hidden_column_is_left_out(typed):
    schema = load_schema(typed, Reading(exclude=("orders.handling",)))
    assert "late" not in schema.tables and "reads a hidden column): 'late'" in str(schema.notes)


@pytest.mark.integration
def test_a_released_copy_gets_its_types_from_the_server(typed, tmp_path):
    schema = load_schema(typed)
    file = shutil.copy(schema.file, tmp_path / "old.sqlite")
    run_script(file, f"UPDATE {MANIFEST} SET json = json_remove(json, '$.tables.orders.types')")
    assert run_query(replace(schema, file=file), "SELECT MAX(priority) FROM orders").rows == [("high",)]


@pytest.mark.integration
def test_training_reads_a_sample_with_its_parents_and_answers_read_all(schema):
    assert schema.tables["pages"].size == SNAPSHOT_ROWS + 1 and len(schema.links) == 2
    assert run_query(schema, "SELECT count(*) FROM pages").rows == [(6000,)]
    assert run_query(schema, "SELECT * FROM customers WHERE id = 1").rows == [(1, "Ada", "gold", 1)]
    assert b"fake" not in schema.file.read_bytes() and "'archive'" in str(schema.notes)


@pytest.mark.integration
def test_the_server_is_only_read_within_limits(schema):
    for sql in ("DELETE FROM visits", "SELECT notes FROM customers", "SELECT * FROM archive.old"):
        with pytest.raises(SqlError):
            run_query(schema, sql)
    for unused in ("SELECT pg_sleep(1)", "SELECT 1 FROM archive.old"):  # which SQLite does not compile
        with pytest.raises(SqlError, match="forbidden"):
            run_query(schema, f"WITH x AS ({unused}) SELECT 1")
    for sql, message in (
        ("DELETE FROM visits RETURNING 1", "read-only"),
        ("COMMIT; DELETE FROM visits", "multiple commands"),
        ("SELECT pg_sleep(30)", "timeout"),
        ("SELECT * FROM pages", "over 5 rows"),
    ):
        with pytest.raises(SqlError, match=message):
            query_server(schema.source, sql, SqlLimits(rows=5))
    assert run_query(schema, "SELECT * FROM visits").rows == [(7,)]


@pytest.mark.integration
def test_no_password_reaches_a_message_or_a_file(url, chat_model, tmp_path, capsys):
    options = [
        "--model",
        chat_model,
        "--run-dir",
        str(tmp_path / "run"),
        f"tracking.uri={empty_store(tmp_path)}",
    ]
    for words in ([url.replace("made", "wrong")], [url, "--test", url], [url.replace("postgresql", "mysql")]):
        assert main(["train", *words, *options, "--dry-run"]) == 2
    assert "Qx7vK2pLm9" not in (errors := str(capsys.readouterr())) and "authentication failed" in errors
    os.environ.pop(name_password_variable(stored := take_password(url), "password"))
    command = [Path(sys.executable).with_name("symphony"), "train", url, *options, *QUICK]
    done = subprocess.run(command, capture_output=True, timeout=600)
    assert done.returncode == 0, done.stderr
    files = [file for root in (tmp_path, Path(os.environ["SYMPHONY_HOME"])) for file in root.rglob("*")]
    assert b"Qx7vK2pLm9" not in done.stdout + done.stderr
    assert not [file for file in files if file.is_file() and b"Qx7vK2pLm9" in file.read_bytes()]
    with pytest.raises(DataError, match="PGPASSWORD"):
        run_query(load_schema(stored), "SELECT 1")
    assert sf.load(tmp_path / "run", database=url).skill.run_answer("SELECT * FROM visits").rows == [(7,)]


def test_a_recipe_without_the_prompt_format_keeps_the_earlier_one(plan, tmp_path):
    values = json.loads(plan(write_shop(tmp_path / "shop.db"), FEW).to_json())
    assert values["tasks"]["rows"][0].pop("linking") == "full"
    (tmp_path / "recipe.json").write_text(json.dumps(values))
    recipe = sf.load_recipe(str(tmp_path / "recipe.json"))
    assert build_row_skill(recipe, recipe.tasks.rows[0]).schema.reading.linking == "words"


def test_a_folder_is_detected_and_a_misspelt_exclusion_is_rejected(plan, tmp_path, monkeypatch):
    monkeypatch.setenv("SYMPHONY_HOME", str(tmp_path / "home"))
    (tmp_path / "pets.csv").write_text("id,name\n" + "".join(f"{n},Rex{n}\n" for n in range(30)))
    (tmp_path / "meals.csv").write_text("pet_id,grams\n1,20\n2,30\n")
    with pytest.raises((SkillError, RecipeError), match="'meals.gram' matches nothing"):
        preflight(plan(str(tmp_path), FEW, "tasks.rows.exclude=[meals.gram]"), print, local=True)
    with pytest.raises((SkillError, RecipeError), match="'meals.pet=pets.id' does not name two columns"):
        preflight(plan(str(tmp_path), FEW, "tasks.rows.foreign_keys=[meals.pet=pets.id]"), print, local=True)


@pytest.mark.integration
@pytest.mark.warm
def test_predict_load_and_exports_return_rows(chat_model, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    options = ["--model", chat_model, "--run-dir", "run", f"tracking.uri={empty_store(tmp_path)}"]
    assert (
        main(
            [
                "train",
                write_shop(tmp_path / "shop.db"),
                *options,
                *QUICK,
                "tasks.rows.exclude=[customers.age]",
            ]
        )
        == 0
    )
    read, sql = AnswerReader.read, "SELECT count(*) AS n, photo FROM customers"

    def write_sql(self, policy, prompt, *rest):  # which the random model cannot
        return replace(
            read(self, policy, prompt, *rest),
            answer=sql if "many" in prompt.text else "SELECT age FROM customers",
        )

    monkeypatch.setattr(AnswerReader, "read", write_sql)
    questions = write_questions(tmp_path / "q.jsonl", [{"question": "How many?"}, {"question": "Ages?"}])
    for suffix in ("jsonl", "csv", "xlsx", "parquet"):
        assert main(["predict", questions, "--run", "run", "--to", f"out.{suffix}"]) == 0
    good, bad = map(json.loads, Path("out.jsonl").read_text().splitlines())
    assert (good["columns"], good["rows"], bad["rows"]) == (["n", "photo"], [[12, "ff00"]], None)
    assert "prohibited" in bad["error"] and '"[[12, ""ff00""]]"' in Path("out.csv").read_text()
    expected, other = sf.load("run")("How many in Lyon?"), write_shop(tmp_path / "other.db", customers=5)
    for name, flags in (("adapter", []), ("merged", ["--merge"])):
        assert main(["export", "--run", "run", "--to", "out", *flags]) == 0
        assert str(tmp_path) not in (Path("out").rename(name) / "symphony.json").read_text()
        counted, hidden = sf.load(name, database=other).predict(["How many in Lyon?", "Ages?"])
        assert (counted.completion, counted.rows, hidden.rows) == (
            expected.completion,
            [(5, b"\xff\0")],
            None,
        )
        with pytest.raises(RecipeError, match="database="):
            sf.load(name)


def test_a_row_chooses_its_tables_and_is_rejected_if_it_names_other_data(plan, tmp_path):
    recipe = plan(write_shop(tmp_path / "shop.db"), FEW)
    skill, policy = build_row_skill(recipe, recipe.tasks.rows[0], 0), recipe_policy(recipe)
    row = {"question": "How many?"}
    renderer = RowRenderer(recipe, skill, list(row), [row], folder=tmp_path)

    def render(**cells):
        return renderer.render(policy, row | cells).text

    assert "customers" in render(Table="CUSTOMERS") and "orders" not in render(Table="CUSTOMERS")
    assert "orders" in render() == render(table=None, db="") == render(table=float("nan"))
    assert render() == render(db="shop.db") == render(database=str(tmp_path / "shop.db"))
    for table in (7, "customers, typo"):
        with pytest.raises(RowError, match="'table' names a table that the database lacks"):
            render(table=table)
    other = str(write_shop(tmp_path / "other.db"))
    for name in (other, "old/shop.db", "~nobody7/shop.db", "a\0b", "postgresql://ann@localhost/shop"):
        with pytest.raises(RowError, match=r"'db' names another database.*sf\.load"):
            render(db=name)


def test_a_device_takes_a_url_from_its_owner_and_keeps_its_secrets(plan, chat_model, tmp_path):
    bindings = parse_bindings(["shop=postgresql://ann:Qx7@localhost/shop"], [], [])
    assert os.environ.pop(name_password_variable(bindings.data["shop"], "password")) not in repr(bindings)
    with pytest.raises(RecipeError, match="cannot reveal"):
        Allowed(models=(chat_model,), bindings=bindings).check(
            plan(write_shop(tmp_path / "shop.db"), FEW, reveal=["*"])
        )
