"""Questions in Spider's format: loading, validation, and scoring that never fails a round."""

from __future__ import annotations

import json
import shutil
import sqlite3
from pathlib import Path

import numpy as np
import pytest

from symphony_fl.learning.skills import ProposalError, SkillError
from symphony_fl.sources.databases.benchmarks.spider import SAMPLE_FOLDER, SPIDER_SAMPLE, SpiderWorld
from symphony_fl.sources.databases.benchmarks.text2sql import Text2SQL, difficulty_of

FOLDER = SAMPLE_FOLDER


def test_spiders_format() -> None:
    world = SpiderWorld(FOLDER)
    header = world.header("ferry_line")
    assert header == (
        "ferry_line: harbor(Harbor_ID number, Name text, Country text, Depth number); ferry(Ferry_ID number, "
        "Name text, Home_ID number, Seats number, Built number); keys ferry.Home_ID = harbor.Harbor_ID"
    )
    (database,) = world.databases(header, "")
    with database:
        assert database.query("SELECT Name FROM ferry ORDER BY Built LIMIT 1") == [("Puffin",)]
    for place in sorted(FOLDER.glob("database/*/schema.sql")):  # each file is what its script makes
        made = sqlite3.connect(":memory:")
        made.executescript(place.read_text())
        stored = sqlite3.connect(f"file:{place.with_name(place.parent.name + '.sqlite')}?mode=ro", uri=True)
        assert list(made.iterdump()) == list(stored.iterdump())
        made.close()
        stored.close()


def test_every_sample_question_is_a_good_proposal() -> None:
    rows = json.loads((FOLDER / "dev.json").read_text())
    assert len(rows) == 28
    for row in rows:
        line = f"{row['db_id']} | {row['question']} | {row['query']}"
        task = SPIDER_SAMPLE.parse_proposal(line, difficulty_of(row["query"]))
        assert task.origin == "proposed" and SPIDER_SAMPLE.verify(task, row["query"]) == 1.0
    with pytest.raises(ProposalError, match="database '../ferry_line': not in"):
        SPIDER_SAMPLE.parse_proposal("../ferry_line | What are the names? | SELECT Name FROM ferry", 1)


def test_the_datasets_library_reads_the_same_rows(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("datasets.config.HF_DATASETS_CACHE", tmp_path / "cache")
    (tmp_path / "rows").mkdir()
    shutil.copy(FOLDER / "dev.json", tmp_path / "rows" / "validation.json")
    hub, local = SpiderWorld(FOLDER, str(tmp_path / "rows")), SpiderWorld(FOLDER)
    assert [hub.draw(np.random.default_rng(s), 2) for s in range(9)] == [
        local.draw(np.random.default_rng(s), 2) for s in range(9)
    ]


@pytest.mark.parametrize(
    ("name", "content", "message"),
    [
        ("dev.json", '[{"db_id": "none", "question": "q", "query": "SELECT 1"}]', "db_id 'none' is not in"),
        ("dev.json", '[{"db_id": "ferry_line"}]', "row 1: 'question' must be text"),
        ("dev.json", "{}", "must be a list"),
        ("dev.json", "[]", "no question of difficulty 1"),
        ("tables.json", "[{}]", "not of Spider's format"),
        ("tables.json", "[", "not of Spider's format"),
    ],
)
def test_broken_folders_are_named(tmp_path: Path, name: str, content: str, message: str) -> None:
    shutil.copytree(FOLDER, tmp_path / "spider")
    (tmp_path / "spider" / name).write_text(content)
    with pytest.raises(SkillError, match=message):
        SpiderWorld(tmp_path / "spider").draw(np.random.default_rng(0), 1)


def folder_with(tmp_path: Path, rows: list[tuple[str, str]]) -> Path:
    """A Spider folder of one database, `pub`, with a name that is latin-1 and a table of 6,000 rows."""
    folder = tmp_path / "spider"
    (folder / "database" / "pub").mkdir(parents=True)
    with sqlite3.connect(folder / "database" / "pub" / "pub.sqlite") as made:
        made.execute("CREATE TABLE guest (id INTEGER, name TEXT)")
        made.execute(
            "INSERT INTO guest VALUES (1, CAST(x'4dfc6c6c6572' AS TEXT)), (2, CAST(x'4df66c6c6572' AS TEXT))"
        )
        made.execute("CREATE TABLE visit (id INTEGER)")
        made.executemany("INSERT INTO visit VALUES (?)", [(n,) for n in range(6000)])
    made.close()
    columns = [[-1, "*"], [0, "id"], [0, "name"], [1, "id"]]
    table = {
        "db_id": "pub",
        "table_names_original": ["guest", "visit"],
        "column_names_original": columns,
        "column_types": ["text", "number", "text", "number"],
        "foreign_keys": [],
    }
    (folder / "tables.json").write_text(json.dumps([table]))
    asked = [{"db_id": "pub", "question": question, "query": query} for question, query in rows]
    (folder / "dev.json").write_text(json.dumps(asked))
    return folder


def test_problematic_gold_queries_do_not_fail_a_round(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    rows = [
        ("Who is there?", "SELECT name FROM guest"),
        ("Which visits?", "SELECT id FROM visit"),
        ("Who?", "SELECT nmae FROM guest"),
        ("Who?", "SELECT name FROM WHERE"),
        ("Who?", "DELETE FROM guest"),
        ("Which pairs?", "SELECT a.id FROM visit a, visit b"),
    ]
    world = SpiderWorld(folder_with(tmp_path, rows))
    skill = Text2SQL("pub", world)
    tasks = {task.answer: task for task in (skill.generate(np.random.default_rng(n), 1) for n in range(40))}
    assert set(tasks) == {"SELECT name FROM guest", "SELECT id FROM visit"} and world.dropped == 4
    (said,) = [record.getMessage() for record in caplog.records]
    assert "4 of 6 questions left out" in said and "2 invalid" in said and "nmae" in said
    names, visits = tasks["SELECT name FROM guest"], tasks["SELECT id FROM visit"]
    assert skill.verify(names, "SELECT name FROM guest") == 1.0
    assert (
        skill.verify(
            names, "SELECT name FROM guest WHERE id = 1 UNION ALL SELECT name FROM guest WHERE id = 1"
        )
        == 0.0
    )
    assert skill.verify(visits, "SELECT v.id FROM visit v") == 1.0
    assert skill.verify(visits, "SELECT v.id FROM visit v WHERE id > 0") == 0.0
