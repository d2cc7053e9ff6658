"""`symphony data` on files made in the layouts, names and fields in which the data sets are published."""

from __future__ import annotations

import json
import re
import sqlite3
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pyarrow
import pytest
from pyarrow import parquet

import symphony_fl.learning.skills as registry
from symphony_fl.build.components import held_out_tasks
from symphony_fl.cli.main import main
from symphony_fl.config.recipe import load_recipe
from symphony_fl.learning.skills import SkillError, Task, get_skill, install_rows
from symphony_fl.learning.skills.datasets.benchmark_tests import TEST_TASKS
from symphony_fl.learning.tasks.task_sampler import TaskSampler
from symphony_fl.sources.benchmarks import select_benchmark_data

GSM8K = [
    {
        "question": f"Ann has {n} eggs and buys 2.\nHow many?",
        "answer": f"<<{n}+2={n + 2}>>{n + 2}.\n#### {n + 2:,}",
    }
    for n in range(998, 1008)
]
NQ = [{"question": f"who wrote book {n}", "answer": ["Beyoncé", f"B. {n}"]} for n in range(9)]


def _hotpot(n: int) -> dict:
    """As on the hub."""
    return {
        "id": f"5a7a{n}",
        "question": f"Where was painter {n} born?",
        "answer": f"Town {n}",
        "type": "bridge",
        "level": "hard",
        "supporting_facts": {"title": ["A", "B"], "sent_id": [0, 1]},
        "context": {"title": ["A", "B"], "sentences": [["Painter.", " Born."], [f"Town {n}."]]},
    }


def _original(row: dict) -> dict:
    """As in the authors' JSON."""
    facts, context = row["supporting_facts"], row["context"]
    return {
        "_id": row["id"],
        **{field: row[field] for field in ("answer", "question", "type", "level")},
        "supporting_facts": [[*pair] for pair in zip(facts["title"], facts["sent_id"], strict=True)],
        "context": [[*pair] for pair in zip(context["title"], context["sentences"], strict=True)],
    }


HOTPOT = [_hotpot(n) for n in range(9)]


def _lines(file: Path, rows: list[dict]) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text("".join(json.dumps(row) + "\n" for row in rows))


def _list(file: Path, rows: list[dict]) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(json.dumps(rows))


def _table(file: Path, rows: list[dict]) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    parquet.write_table(pyarrow.Table.from_pylist(rows), file)


LAYOUTS = {
    "gsm8k of the authors": ("gsm8k", _lines, {"grade_school_math/data/train.jsonl": GSM8K}, "train"),
    "gsm8k of the hub": ("gsm8k", _table, {"main/test-00000-of-00001.parquet": GSM8K}, "test"),
    "nq of the authors": ("nq", _lines, {"NQ-open.dev.jsonl": NQ}, "validation"),
    "nq of the hub": ("nq", _table, {"nq_open/train-00000-of-00001.parquet": NQ}, "train"),
    "hotpotqa of the authors": (
        "hotpotqa",
        _list,
        {"hotpot_dev_distractor_v1.json": [_original(row) for row in HOTPOT]},
        "validation",
    ),
    "hotpotqa of the hub": (
        "hotpotqa",
        _table,
        {f"distractor/train-0000{n}-of-00002.parquet": HOTPOT[4 * n : 4 * n + 5] for n in range(2)},
        "train",
    ),
}


@pytest.fixture(autouse=True)
def _fresh_registry() -> Iterator[None]:
    skills = dict(registry.SKILLS)
    yield
    registry.SKILLS.update(skills)
    registry._INSTALLED.clear()
    TEST_TASKS.clear()


def _prepared(capsys: pytest.CaptureFixture[str], *words: object) -> dict[str, str]:
    """Split -> the entry that the command prints for it."""
    assert main(["data", *map(str, words)]) == 0
    printed = capsys.readouterr().out
    entries = re.findall(r"tasks\.(\w+)=\[((?:.*):(\w+)@\w{16})\]", printed)
    for key, _, split in entries:
        assert key == ("sources" if split.startswith("train") else "tests")
    return {split: entry for _, entry, split in entries}


@pytest.mark.parametrize("layout", LAYOUTS)
def test_published_rows_become_tasks(layout: str, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    name, write, files, split = LAYOUTS[layout]
    for file, rows in files.items():
        write(tmp_path / "download" / file, rows)
    entries = _prepared(capsys, name, tmp_path / "download", tmp_path / "rows")
    assert list(entries) == [split]
    install_rows([entries[split]], [name])
    skill = get_skill(name)
    tasks = {t.prompt: t for t in (skill.generate(np.random.default_rng(seed)) for seed in range(99))}
    assert len(tasks) == (10 if name == "gsm8k" else 9)
    answer = "#### {}" if name == "gsm8k" else "{}"
    assert all(skill.verify(t, answer.format(t.answer.partition("\n")[0])) == 1 for t in tasks.values())


def test_the_printed_overrides_keep_the_test_split_out_of_training(tmp_path, capsys):
    _lines(tmp_path / "download" / "train.jsonl", GSM8K[:6])
    _lines(tmp_path / "download" / "test.jsonl", GSM8K[6:])
    assert main(["data", "gsm8k", str(tmp_path / "download"), str(tmp_path / "rows")]) == 0
    tasks = load_recipe("gsm8k", re.findall(r"tasks\.\w+=\[.*\]", capsys.readouterr().out)).tasks
    (source,), (test,) = tasks.sources, tasks.tests
    assert ":train@" in source and ":test@" in test


def _database(file: Path, columns: str, rows: list[tuple]) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    with sqlite3.connect(file) as made:
        made.execute(f"CREATE TABLE school ({columns})")
        made.executemany(f"INSERT INTO school VALUES ({', '.join('?' * len(rows[0]))})", rows)
    made.close()


def _tables(*names: str) -> list[dict]:
    return [
        {
            "db_id": name,
            "table_names_original": ["school"],
            "table_names": ["school"],
            "column_names_original": [[-1, "*"], [0, "Name"], [0, "Free Meal Count"], [0, "opened"]],
            "column_types": ["text", "text", "integer", "date"],
            "foreign_keys": [],
            "primary_keys": [[1]],
        }
        for name in names
    ]


ROWS = [("Oak", 3, "1999-05-01"), ("Elm", 8, "2004-01-02")]
COLUMNS = "Name TEXT, `Free Meal Count` INTEGER, opened DATE"


def test_bird(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    source = tmp_path / "dev_20240627"
    asked = [
        ("Which schools?", "", "SELECT Name FROM school"),
        (
            "Which schools opened in 1999?",
            "opened in 1999 refers to\nstrftime('%Y', opened) = '1999'",
            "SELECT Name FROM school WHERE strftime('%Y', opened) = '1999'",
        ),
        ("How many free meals?", "", "SELECT SUM(`Free Meal Count`) FROM school"),
        ("Which is the largest?", "", "SELECT Name FROM school ORDER BY `Free Meal Count` DESC LIMIT 1"),
        ("How old are they?", "", "SELECT date('now') - opened FROM school"),
        ("Which?", "", "SELECT nmae FROM school"),
    ]
    rows = [
        {
            "question_id": n,
            "db_id": "schools",
            "question": question,
            "evidence": hint,
            "SQL": query,
            "difficulty": "simple",
        }
        for n, (question, hint, query) in enumerate(asked)
    ]
    _list(
        source / "dev.json",
        [*rows, rows[0] | {"db_id": "gone"}, rows[0] | {"db_id": "../dev_databases/schools"}],
    )
    _list(source / "dev_tables.json", _tables("schools", "gone"))
    _database(source / "dev_databases" / "schools" / "schools.sqlite", COLUMNS, ROWS)
    assert main(["data", "bird", str(source), str(tmp_path / "rows")]) == 0
    printed = capsys.readouterr().out
    assert "dev: 4 rows; skipped: " in printed
    assert all(why in printed for why in ("2 database missing", "1 query forbidden", "1 query invalid"))
    entry = re.search(r"\[(spider_sample=.*)\]", printed)
    assert entry
    install_rows([entry[1]], ["spider_sample"])
    skill = get_skill("spider_sample")
    assert skill.difficulties == range(1, 3)
    tasks = {t.answer: t for t in (skill.generate(np.random.default_rng(seed)) for seed in range(40))}
    assert len(tasks) == 4 and all(skill.verify(t, f"```sql\n{t.answer}\n```") == 1 for t in tasks.values())
    prompt = tasks[asked[1][2]].prompt
    assert "schools: school(Name text, `Free Meal Count` integer, opened date)" in prompt
    assert "1999? (Hint: opened in 1999 refers to strftime('%Y', opened) = '1999')\nSQL:" in prompt


def test_spider(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    source = tmp_path / "spider_data"
    row = {
        "db_id": "schools",
        "question": "Which schools are there?",
        "query": "SELECT Name FROM school",
        "query_toks": ["SELECT"],
        "sql": {},
    }
    _list(
        source / "train_spider.json",
        [row, row | {"question": "How many?", "query": "SELECT count(*) FROM school"}],
    )
    _list(source / "train_others.json", [row | {"db_id": "other"}])
    _list(source / "dev.json", [row])
    _list(source / "tables.json", _tables("schools", "other"))
    for name in ("schools", "other"):
        _database(source / "database" / name / f"{name}.sqlite", COLUMNS, ROWS)
    entries = _prepared(capsys, "spider", source, tmp_path / "rows")
    assert list(entries) == ["train", "dev"]
    assert json.loads((tmp_path / "rows" / "source.json").read_text())["splits"]["train"]["rows"] == 3
    install_rows([entries["train"]], ["spider_sample"])
    task = get_skill("spider_sample").generate(np.random.default_rng(0), 2)
    assert get_skill("spider_sample").verify(task, "SELECT count(1) FROM school") == 1
    assert get_skill("spider_sample").verify(Task("spider_sample", task.prompt, task.answer), "SELECT 2") == 0


def test_rows_must_match_their_digest(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    _lines(tmp_path / "one" / "train.jsonl", GSM8K)
    _lines(tmp_path / "other" / "train.jsonl", GSM8K[1:])
    entry = _prepared(capsys, "gsm8k", tmp_path / "one", tmp_path / "rows")["train"]
    other = _prepared(capsys, "gsm8k", tmp_path / "other", tmp_path / "others")["train"]
    assert entry == _prepared(capsys, "gsm8k", tmp_path / "one", tmp_path / "again")["train"].replace(
        "again", "rows"
    )
    with pytest.raises(SkillError, match=r"has digest \w{16}, the recipe names"):
        install_rows([entry.replace("/rows:", "/others:")], ["gsm8k"])
    with pytest.raises(SkillError, match="cannot check digest .* without source.json"):
        install_rows([entry.replace("/rows:", "/one:")], ["gsm8k"])
    file = tmp_path / "others" / "train.jsonl"
    file.write_text(file.read_text().replace("eggs", "figs"))
    with pytest.raises(SkillError, match="missing or changed since it was prepared"):
        install_rows([other], ["gsm8k"])
    install_rows([entry], ["gsm8k"])


def test_row_subsets_are_deterministic(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    _lines(tmp_path / "one" / "train.jsonl", [*GSM8K, GSM8K[0]])
    assert main(["data", "gsm8k", str(tmp_path / "one"), str(tmp_path / "few"), "--most", "4"]) == 0
    assert "train: 4 rows; skipped: 1 duplicate, 6 beyond --most" in capsys.readouterr().out
    _lines(tmp_path / "one" / "train.jsonl", GSM8K[::-1])
    _prepared(capsys, "gsm8k", tmp_path / "one", tmp_path / "again", "--most", 4)
    few, again = ((tmp_path / name / "train.jsonl").read_text().splitlines() for name in ("few", "again"))
    assert few == again[::-1]


def test_a_failed_conversion_is_reported_and_leaves_no_files(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    _lines(tmp_path / "nq" / "train.jsonl", NQ)
    (tmp_path / "full").mkdir()
    for words, said in (
        (("squad", tmp_path, tmp_path / "out"), "must be one of gsm8k, nq, hotpotqa, spider, bird"),
        (("gsm8k", tmp_path / "none", tmp_path / "out"), "no such folder"),
        (("gsm8k", tmp_path / "full", tmp_path / "out"), "no files of gsm8k in it; expected train.jsonl"),
        (("gsm8k", tmp_path / "nq", tmp_path / "out"), "row 1: field 'answer'"),
        (("gsm8k", tmp_path / "nq", tmp_path / "full"), "already exists"),
        (("bird", tmp_path / "full", tmp_path / "out"), "no files of bird in it"),
    ):
        assert main(["data", *map(str, words)]) == 2
        complaint = capsys.readouterr().err
        assert said in complaint and complaint.count("\n") == 1
    assert sorted(path.name for path in tmp_path.iterdir()) == ["full", "nq"]


def load_benchmark(name, data, cache):
    return load_recipe(name, select_benchmark_data([name], str(data), cache)[0])


def test_data_evaluates_the_test_split_and_never_trains_on_it(tmp_path):
    _lines(tmp_path / "my rows" / "train.jsonl", GSM8K[:7])
    _lines(tmp_path / "my rows" / "test.jsonl", GSM8K[5:])
    recipe = load_benchmark("gsm8k", tmp_path / "my rows", tmp_path / "a, b")
    assert recipe == load_benchmark("gsm8k", tmp_path / "my rows", tmp_path / "a, b")
    assert sorted(int(task.answer) for task in held_out_tasks(recipe)) == list(range(1005, 1010))
    assert max(int(task.answer) for task in TaskSampler(["gsm8k"], 0).sample(200, 1, 0)) < 1005


def test_data_takes_one_file_of_test_rows(tmp_path):
    _list(tmp_path / "some.json", [_original(_hotpot(n)) for n in range(4)])
    recipe = load_benchmark("hotpotqa", tmp_path / "some.json", tmp_path / "cache")
    assert {task.answer for task in held_out_tasks(recipe)} == {f"Town {n}" for n in range(4)}
    assert not any("painter 0" in task.prompt for task in held_out_tasks(load_recipe("hotpotqa")))


def test_data_scores_sql_on_databases_that_only_the_test_split_uses(tmp_path):
    for name, file in (("north", "train_spider.json"), ("south", "dev.json")):
        _list(tmp_path / file, [{"db_id": name, "question": "Which?", "query": "SELECT Name FROM school"}])
        _database(tmp_path / "database" / name / f"{name}.sqlite", COLUMNS, ROWS)
    _list(tmp_path / "tables.json", _tables("north", "south"))
    (task,) = held_out_tasks(load_benchmark("text2sql", tmp_path, tmp_path / "cache"))
    assert "south" in task.prompt and get_skill(task.skill).verify(task, task.answer) == 1


def test_data_names_both_splits_of_a_hub_dataset(tmp_path):
    tasks = load_benchmark("nq", "owner/nq_open", tmp_path).tasks
    assert (tasks.sources, tasks.tests) == (["nq=owner/nq_open:train"], ["nq=owner/nq_open:validation"])


@pytest.mark.parametrize(
    ("words", "message"),
    [
        ("smoke --data {}", "symphony train"),
        ("gsm8k --data {}/missing", "no such file or folder"),
        ("gsm8k --data {}", "only one split"),
        ("nq --data {}/train.jsonl", "field 'answer'"),
        ("gsm8k --data {} tasks.tests=[]", "pass only one"),
    ],
)
def test_unusable_data_is_rejected(words, message, tmp_path, capsys):
    _lines(tmp_path / "train.jsonl", GSM8K)
    assert main(["run", *words.format(tmp_path).split()]) == 2
    assert message in capsys.readouterr().err
