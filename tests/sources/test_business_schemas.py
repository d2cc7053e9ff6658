"""Views, keys, business questions, and folders as they are published. All contents are model-written."""

import sqlite3
from contextlib import closing, suppress
from dataclasses import replace
from zlib import crc32

import numpy as np
import pytest
from shop_database import answer_with, run_script

from symphony_fl.data.errors import DataError
from symphony_fl.learning.executors.sql_guard import SqlError
from symphony_fl.learning.skills.base import MIN_SUPPORT
from symphony_fl.sources.databases.answers import run_query
from symphony_fl.sources.databases.generator import Generator
from symphony_fl.sources.databases.grammar.analytics import ANALYTICAL_FORMS
from symphony_fl.sources.databases.grammar.business import _ADDED
from symphony_fl.sources.databases.grammar.requests import compose_request
from symphony_fl.sources.databases.grammar.wording import Wording
from symphony_fl.sources.databases.invented import invent_database
from symphony_fl.sources.databases.linking import describe_tables
from symphony_fl.sources.databases.reading import Reading, parse_key
from symphony_fl.sources.databases.resolver import resolve_query
from symphony_fl.sources.databases.schema import load_schema
from symphony_fl.sources.databases.shapes import NoQuery, choose
from symphony_fl.sources.databases.sheets import has_linked_sheets
from symphony_fl.sources.databases.vocabulary import Vocabulary

FULL = Reading("full", composes=True)
RELEASED = Reading("auto", composes=True)
SALES = """
CREATE TABLE people (id INTEGER PRIMARY KEY, name, country, reports_to REFERENCES people);
CREATE TABLE statuses (id INTEGER PRIMARY KEY, label);
CREATE TABLE orders (id INTEGER PRIMARY KEY, person_id, status_id, due_date, shipped_date, unit_price, quantity);
INSERT INTO people VALUES (1, 'Ada', 'Peru', NULL), (2, 'Bo', 'Chile', 1), (3, 'Cy', 'Peru', 1), (4, 'Di', 'Mali', 2);
INSERT INTO statuses VALUES (1, 'open'), (2, 'paid');
INSERT INTO orders VALUES (1, 1, 1, '2023-03-05', NULL, 2.5, 4), (2, 2, 2, '2023-04-01', '2023-04-09', 10, 3),
    (3, 2, 2, '2024-03-20', '2024-03-02', 7, 2);
"""
VIEWS = "".join(
    f"CREATE VIEW orders_of_people_{name} AS SELECT o.*, name, country FROM orders o, people p ON p.id = person_id;"
    for name in "archive audit backlog digest export feed ledger summary".split()
)
NO_ORDERS = (
    "How many customers have no orders?",
    "SELECT COUNT(*) FROM customers WHERE NOT EXISTS (SELECT * FROM orders)",
)
UNLINKED = {"customers.csv": "id,name|1,Ada|2,Bo|3,Cy", "orders.csv": "id,user_id|1,1|2,1|3,2"}


@pytest.fixture(scope="module", autouse=True)
def home(tmp_path_factory):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("SYMPHONY_HOME", str(tmp_path_factory.mktemp("home")))
        yield


@pytest.fixture(scope="module")
def sales(tmp_path_factory):
    return load_schema(run_script(tmp_path_factory.mktemp("sales") / "a.db", SALES + VIEWS), FULL)


def write_folder(folder, files):
    for name, lines in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(lines.replace("|", "\n") + "\n", encoding="utf-8")
    return str(folder)


def test_tables_and_values_are_shown_despite_views(sales):
    assert describe_tables(sales, "Orders of people in Peru, Chile or Mali") == (
        "people(id, name, country, reports_to); statuses(id, label); "
        "orders(id, person_id, status_id, due_date, shipped_date, unit_price, quantity); "
        "people.reports_to = people.id\n"
        "Values: people.country = 'Peru', people.country = 'Chile', people.country = 'Mali'"
    )
    assert "orders_of_people_backlog(" in describe_tables(sales, "The backlog of people's orders")
    assert "Values: people.country = 'Peru'" in describe_tables(sales, "Peru", scope=list(sales.tables))


def test_stored_adapters_keep_their_prompts(sales):
    schema = load_schema(sales.source, RELEASED)
    prompt = describe_tables(schema, "Which person in Peru has open orders?")
    assert crc32(prompt.encode()) == 827293622


def test_irregular_plurals_link(sales, tmp_path):
    assert answer_with(sales, "?", "SELECT id FROM orders WHERE name = 'Ada' AND label = 'open'").cells == [1]
    wording = Wording(sales, np.random.default_rng(0))
    assert {wording.name_table("statuses") for _ in range(20)} == {"status", "state"}
    script = "".join(f"CREATE TABLE {name} (a, b, c, d, e, f, g);" for name in [*"hijklmnopq", "children"])
    assert "children(" in describe_tables(
        load_schema(run_script(tmp_path / "a.db", script), FULL), "Which child?"
    )


def test_a_key_named_by_its_tables_initial_links_from_any_position(tmp_path):
    script = """
    CREATE TABLE users (login, uid);
    CREATE TABLE user_posts (title, uid);
    INSERT INTO users VALUES ('ada', 1), ('bo', 2);
    INSERT INTO user_posts VALUES ('Hello', 1), ('Goodbye', 2);
    """
    file = run_script(tmp_path / "a.db", script)
    assert [link.to_sql() for link in load_schema(file, FULL).links] == ["user_posts.uid = users.uid"]
    assert not load_schema(file, RELEASED).links


@pytest.mark.parametrize(
    "form", [form for forms in (*_ADDED.values(), *ANALYTICAL_FORMS.values()) for form in forms]
)
def test_each_business_form_runs_and_passes_the_search(sales, form):
    rng = np.random.default_rng(0)
    queries = []
    for _ in range(30):
        with suppress(NoQuery):
            queries.append(
                compose_request(sales, choose(rng, ["people", "orders"]), "", rng, {"": {form: 1}})[1]
            )
    vocabulary = Vocabulary(sales.tables.values())
    assert all(vocabulary.allows(queries[0][:end], False) for end in range(len(queries[0])))
    resolved = [resolve_query(sales, query) for query in queries[:4]]
    assert not any(one.guesses for one in resolved)
    assert sum(len(run_query(sales, one.sql).rows) for one in resolved)


def test_a_generated_ratio_of_integers_keeps_its_fraction(sales):
    rng = np.random.default_rng(0)
    ratios = []
    for _ in range(40):
        with suppress(NoQuery):
            query = compose_request(sales, "people", "count", rng, ANALYTICAL_FORMS)[1]
            ratios.append(run_query(sales, resolve_query(sales, query).sql).rows[0][0])
    assert 0.5 in ratios
    assert not any(isinstance(ratio, int) for ratio in ratios)


def test_a_self_join_is_generated_and_answered(sales):
    query = "SELECT name FROM people JOIN people AS t2 ON people.reports_to = t2.id WHERE t2.name = 'ada'"
    assert answer_with(sales, "Who reports to Ada?", query).cells == ["Bo", "Cy"]
    generator = Generator(invent_database(sales), ("people",), ("join",))
    assert generator.find(np.random.default_rng(0), "join", lambda sql: "people.reports_to = t2.id" in sql)


def test_a_missing_key_is_named_and_can_be_declared(tmp_path):
    folder = write_folder(tmp_path, UNLINKED)
    with pytest.raises(SqlError, match="no foreign key links orders and customers"):
        answer_with(load_schema(folder, RELEASED), *NO_ORDERS)
    declared = replace(RELEASED, foreign_keys=("Orders.user_id = customers.id",))
    assert answer_with(load_schema(folder, declared), *NO_ORDERS).cells == [1]


def test_the_form_of_a_key():
    columns = {"a": ["x", "y"], "b": ["x", "y"]}
    assert parse_key("a.x=b.x & a.y=b.y", columns).to_sql() == "a.x = b.x AND a.y = b.y"
    assert not any(parse_key(text, columns) for text in ("", "a.x", "a.x=b.z", "a.x=a.x", "a.x=b.x&b.y=a.y"))


def test_large_tables_are_not_compared_row_by_row(tmp_path):
    files = {
        "customers.csv": "id,name|,nobody" + "".join(f"|{n},x" for n in range(1500)),
        "orders.csv": "id,customer_id|-1," + "".join(f"|{n},{n}" for n in range(1000)),
    }
    schema = load_schema(write_folder(tmp_path, files), FULL)
    answer = answer_with(schema, *NO_ORDERS)
    assert answer.cells == [501]
    with closing(sqlite3.connect(schema.file)) as database:
        plan = str(database.execute(f"EXPLAIN QUERY PLAN {answer.sql}").fetchall())
    assert "CORRELATED" not in plan and "INDEX _symphony" in plan


@pytest.mark.parametrize("start", ["", "seeds", "seeds/shop"])
def test_dbt_seeds(tmp_path, start):
    seeds = UNLINKED | {"payments.csv": "id,order_id,amount|1,1,10|2,2,5|3,3,7"}
    write_folder(
        tmp_path, {f"seeds/shop/raw_{name}": rows for name, rows in seeds.items()} | {"dbt_project.yml": ""}
    )
    assert has_linked_sheets(str(tmp_path / start))
    schema = load_schema(tmp_path / start, FULL)
    assert answer_with(schema, "?", "SELECT SUM(amount) FROM raw_payments WHERE name = 'Ada'").cells == [15]


def test_a_gtfs_feed(tmp_path):
    files = {
        "routes.txt": "route_id,route_long_name|R1,Harbour|R2,Hill",
        "trips.txt": "route_id,service_id,trip_id|R1,WK,T1|R1,WK,T2|R2,WE,T3",
        "stop_times.txt": "trip_id,departure_time|T1,6:05:00|T1,10:00:00|T2,25:10:00|T3,5:00:00",
        "calendar.txt": "service_id,start_date|WK,20240131|WE,20240203",
        "LICENSE.txt": "Free to use",
    }
    assert has_linked_sheets(write_folder(tmp_path, files))
    schema = load_schema(tmp_path, FULL)
    query = "SELECT MIN(departure_time), MAX(departure_time), start_date FROM routes WHERE route_id = 'R1'"
    assert answer_with(schema, "?", query).cells == ["06:05:00", "25:10:00", "2024-01-31"]
    assert len(schema.tables) == 4 and "LICENSE.txt" in str(schema.notes)


SHEETS = {  # a sheet's lines, an output, its cells, and the start of a warning's row
    "births": ("born|19/03/58|27/08/93", "born", ["1958-03-19", "1993-08-27"], "2: '19/03/58'"),
    "bills": ("due|31/01/29", "due", ["2029-01-31"], "2: '31/01/29'"),
    "clauses": ("clause_id|4.1|4.2|4.10", "COUNT(DISTINCT clause_id)", [3], ""),
    "parts": ("part|1.1|1.10", "part", [1.1, 1.1], "3: '1.10'"),
    "prices": ("price|1.10|2.25", "price", [1.1, 2.25], ""),
    "frames": ("owner_id|1.0|2.0", "owner_id", [1, 2], ""),
    "offsets": (
        "paid_at|2024-03-01 10:00:00+01|2024-06-02 11:00:00+02",
        "SUM(strftime('%Y', paid_at) = '2024')",
        [2],
        "2",
    ),
    "zones": (
        "at|2023-12-31T23:30:00.5-05:30|2024-01-01 1:00 UTC",
        "at",
        ["2024-01-01 05:00:00", "2024-01-01 01:00:00"],
        "2",
    ),
    "named": ("at|2024-01-01 10:00 CST", "at", ["2024-01-01 10:00 CST"], "2 holds"),
    "changes": ("change|+5.2|-1.5|+12|3-", "MAX(change), MIN(change)", [12, -3], ""),
    "mobiles": ("mobile|+15555550100", "mobile", ["+15555550100"], ""),
    "dives": ("depth|990.5|1e3|NA|1020", "MAX(depth), COUNT(depth)", [1020, 3], ""),
    "birds": ("sex,mass|male,3|NA,NA", "sex", ["male", None], "3: 'NA'"),
    "lands": ("iso,size|FR,3|NA,NA", "iso", ["FR", "NA"], "3: 'NA' is read as text"),
    "serials": (
        "order_date|45322|45322.75",
        "order_date",
        ["2024-01-31", "2024-01-31 18:00:00"],
        "2: '45322'",
    ),
    "events": ("shipped|45322", "shipped", [45322], "2: '45322' is read as a number"),
    "wages": ("salary|45322", "salary", [45322], ""),
}


@pytest.fixture(scope="module")
def sheets(tmp_path_factory):
    files = {f"{name}.csv": case[0] for name, case in SHEETS.items()}
    return load_schema(write_folder(tmp_path_factory.mktemp("sheets"), files), FULL)


@pytest.mark.parametrize("name", SHEETS)
def test_cells_are_read_rightly_and_guesses_name_their_cell(sheets, name):
    _, output, cells, row = SHEETS[name]
    assert answer_with(sheets, "?", f"SELECT {output} FROM {name}").cells == cells
    warnings = [note for note in sheets.notes if note.startswith(f"warning: {name}.csv, column")]
    assert len(warnings) == bool(row) and all(f"row {row}" in note for note in warnings)


@pytest.mark.parametrize("storage", ["sheet", "INTEGER", "TEXT"])
@pytest.mark.parametrize("others", [0, 1000])  # so many that the sample lacks the placeholders
def test_placeholders_leave_a_column_numeric_and_keep_their_text(tmp_path, storage, others):
    rows = [("pen", 9), ("desk", 1000), ("shelf", "TBD"), ("lamp", 120), ("rug", "offen"), ("mug", "")]
    rows += [("fan", 64)] * (1 + others)
    if storage == "sheet":
        lines = "|".join(f"{name},{'$' * (price == 120)}{price}" for name, price in rows)
        source = write_folder(tmp_path / "shop", {"items.csv": f"name,price|{lines}"})
    else:
        values = ", ".join(map(repr, rows))
        script = f"CREATE TABLE items (name TEXT, price {storage}); INSERT INTO items VALUES {values}"
        source = run_script(tmp_path / "a.db", script)
    schema = load_schema(source, FULL)
    for query, cells in {
        "SELECT MAX(price), MIN(price) FROM items": [1000, 9],
        "SELECT COUNT(*) FROM items WHERE price > 100": [2],
        "SELECT AVG(price * 2) FROM items WHERE name IN ('pen', 'rug', 'mug')": [18],
        "SELECT name FROM items ORDER BY price DESC LIMIT 1": ["desk"],
        "SELECT name FROM items ORDER BY price LIMIT 1": ["pen"],
        "SELECT name, price FROM items WHERE price = 'tbd'": ["shelf", "TBD"],
    }.items():
        answer = answer_with(schema, "?", query)
        assert answer.cells == cells and "/*" not in answer.sql
    assert schema.tables["items"].columns[1].kind == "number" and "items.price = offen" in str(schema.notes)


def test_a_placeholder_leaves_a_column_of_dates(tmp_path):
    schema = load_schema(write_folder(tmp_path, {"bills.csv": "due|31/01/2024|open|15/02/2024"}), FULL)
    assert answer_with(schema, "?", "SELECT MIN(due), MAX(due) FROM bills").cells == [
        "2024-01-31",
        "2024-02-15",
    ]


@pytest.mark.parametrize("lines", ["9|120|ca. 40|1000", "9|120|" * 5001 + "TBD"], ids=["digits", "late"])
def test_sorting_by_a_column_with_other_texts_is_not_sure(tmp_path, lines):
    schema = load_schema(write_folder(tmp_path, {"items.csv": f"price|{lines}"}), FULL)
    answer = answer_with(schema, "What is the highest price?", "SELECT MAX(price) FROM items")
    assert "items.price has texts" in answer.sql and answer.confidence < MIN_SUPPORT


def test_a_row_of_units_is_rejected_unlike_negative_amounts(tmp_path):
    with pytest.raises(DataError, match=r"a\.csv, row 2: a row of units"):
        load_schema(write_folder(tmp_path / "a", {"a.csv": "item,mass,area|,(kg),[m2]|x,5,7"}))
    assert (
        load_schema(write_folder(tmp_path / "b", {"b.csv": "net,tax|($3.50),(1)|5,7"})).tables["b"].size == 2
    )


def test_a_formula_without_a_value_is_rejected_unless_its_column_is_excluded(tmp_path):
    import openpyxl

    workbook = openpyxl.Workbook()
    for row in (["net", "gross"], [10, 12], [20, "=A3*1.2"]):
        workbook.active.append(row)
    workbook.save(tmp_path / "bills.xlsx")
    with pytest.raises(DataError, match="column 'gross', row 3: the formula has no saved value"):
        load_schema(tmp_path)
    assert load_schema(tmp_path, Reading(exclude=("bills.gross",))).tables["bills"].size == 2


def test_totals_are_recognized_after_an_empty_id(tmp_path):
    with pytest.raises(DataError, match=r"totals\.csv, row 4.*counted twice"):
        load_schema(write_folder(tmp_path, {"totals.csv": "id,item,amount|1,a,5|2,b,7|,Total,12"}))
