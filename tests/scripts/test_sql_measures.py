"""The check of right queries, and the fit of the confidence."""

import pytest
from shop_database import write_questions, write_shop

from scripts.measure.sql_calibration import estimate_held_out
from scripts.measure.sql_gold import check_file


def test_changed_and_respelled_queries_are_counted_separately(tmp_path):
    queries = [
        "SELECT age FROM customers",
        "SELECT age FROM customers WHERE name = 'ada0 quill'",
        "SELECT age, COUNT(*) FROM customers",
    ]
    row = {"question": "Ages?", "database": write_shop(tmp_path / "shop.db")}
    write_questions(tmp_path / "q.jsonl", [row | {"sql": sql} for sql in queries])
    assert check_file(tmp_path / "q.jsonl").items() >= {"same": 1, "respelled": 1, "changed": 1}.items()


def test_each_database_is_calibrated_on_the_others():
    records = [
        {"database": name, "inputs": [1, 0, 0], "right": row < right}
        for name, right in (("a", 9), ("b", 3))
        for row in range(10)
    ]
    assert estimate_held_out(records) == pytest.approx([0.3] * 10 + [0.9] * 10, abs=0.03)
