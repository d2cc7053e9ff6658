"""Rows of prompts and answers: every metric against known values, and errors for invalid rows."""

from __future__ import annotations

import json
from pathlib import Path

import numpy as np
import pytest

from symphony_fl.build.checks import check_recipe
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.learning.skills.base import SkillError
from symphony_fl.learning.skills.datasets.prompt_answer import METRICS, PromptAnswer

SQUARE = json.dumps([[[2], 4], [[3], 9], [[-1], 1], [[0], 0]])


@pytest.mark.parametrize(
    ("metric", "answer", "completion", "score"),
    [
        ("exact", "Paris", " Paris \nmore", 1.0),
        ("exact", "Paris", "paris", 0.0),
        ("numeric", "1,200", "It is 1200.", 1.0),
        ("numeric", "7", "3 + 4 = 7", 1.0),
        ("numeric", "7", "seven", 0.0),
        ("numeric", "0.5", "1e9", 0.0),
        ("f1", "the red house", "a house red", 1.0),
        ("f1", "red house", "red boat", 0.5),
        ("contains", "42", "so\n42 it is", 1.0),
        ("contains", "42", "so 24", 0.0),
        ("math", "1/2", "0.5", 1.0),
        ("math", "1/2", "0.6", 0.0),
        ("python", SQUARE, "def f(x):\n    return x * x", 1.0),
        ("python", SQUARE, "def f(x):\n    return x + x", 0.5),
        ("python", SQUARE, "import os\ndef f(x):\n    return x * x", 0.0),
    ],
)
def test_metrics(metric: str, answer: str, completion: str, score: float) -> None:
    assert METRICS[metric](answer, completion) == pytest.approx(score)


def _skill(file: Path, metric: str = "exact") -> PromptAnswer:
    return PromptAnswer("mine", str(file), "train", metric, "prompt", "answer", 8)


@pytest.mark.parametrize("ending", ["jsonl", "json", "parquet"])
def test_rows_of_three_formats_are_the_same_tasks(tmp_path: Path, ending: str) -> None:
    rows = [{"prompt": f"p{number}", "answer": str(number), "more": 1} for number in range(3)]
    file = tmp_path / f"rows.{ending}"
    if ending == "parquet":
        from pyarrow import Table, parquet

        parquet.write_table(Table.from_pylist(rows), file)
    else:
        file.write_text(json.dumps(rows) if ending == "json" else "\n".join(map(json.dumps, rows)))
    skill = _skill(file)
    assert [(task.prompt, task.answer, task.skill) for task in skill.tasks] == [
        ("p0", "0", "mine"),
        ("p1", "1", "mine"),
        ("p2", "2", "mine"),
    ]
    assert {skill.generate(np.random.default_rng(seed)).prompt for seed in range(20)} == {"p0", "p1", "p2"}
    with pytest.raises(SkillError, match="difficulty 2"):
        skill.generate(np.random.default_rng(0), 2)


def test_jsonl_tolerates_bom_blank_lines_and_unicode_separators(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With a byte order mark, empty lines, and characters that only Python takes for the end of a line."""
    monkeypatch.setenv("HOME", str(tmp_path))
    rows = [{"prompt": f"a\u2028b\x85{number}", "answer": "c"} for number in range(2)]
    lines = " \n".join(json.dumps(row, ensure_ascii=False) for row in rows)
    file = tmp_path / "rows.jsonl"
    file.write_text(f"\ufeff{lines}\n  \n", encoding="utf-8")
    assert [task.prompt for task in _skill(Path("~/rows.jsonl")).tasks] == [row["prompt"] for row in rows]
    file.write_text(f"{lines}\n{{oops\n", encoding="utf-8")
    assert len(_skill(file).tasks) == 2
    assert [number for number, _ in _skill(file).load_rows().examples.skipped] == [3]


@pytest.mark.parametrize(
    ("rows", "metric", "said"),
    [
        ([], "exact", "no usable rows"),
        ([{"prompt": "a"}], "exact", "no column 'answer'"),
        ([{"prompt": "a", "answer": " "}], "exact", "row 1: no answer"),
        ([{"prompt": "a", "answer": "x"}], "numeric", "has no numeric result"),
        ([{"prompt": "a", "answer": "x"}], "python", "as JSON"),
        ([{"prompt": "a", "answer": "[[1, 2]]"}], "python", "as JSON"),
    ],
)
def test_invalid_rows_are_reported(tmp_path: Path, rows: list[object], metric: str, said: str) -> None:
    (tmp_path / "rows.json").write_text(json.dumps(rows))
    with pytest.raises(SkillError, match="rows of 'mine'") as refused:
        _skill(tmp_path / "rows.json", metric).tasks  # noqa: B018
    assert said in str(refused.value)


@pytest.mark.parametrize(
    ("rows", "said"),
    [
        (
            "{name: other, source: /tmp/x.jsonl}",
            "tasks.rows.name = 'other': must be a single word that is also listed in tasks.skills",
        ),
        ("{name: mine, source: x.jsonl}", "/x.jsonl: no such file"),
        ("{name: mine, source: /no/such.jsonl}", "rows of 'mine'"),
        (
            "{name: mine, source: /tmp/x.jsonl, metric: bleu}",
            "metric = 'bleu': unknown; known: contains, exact",
        ),
        ("{name: mine, sauce: x}", "sauce"),
        (
            "{name: mine, source: /x.jsonl, max_new_tokens: many}",
            "max_new_tokens = 'many': must be an integer",
        ),
    ],
)
def test_a_recipe_of_rows_is_checked_before_anything_starts(rows: str, said: str) -> None:
    with pytest.raises(RecipeError) as refused:
        check_recipe(load_recipe("smoke", ["tasks.skills=[reverse,mine]", f"tasks.rows=[{rows}]"]))
    assert said in str(refused.value)
