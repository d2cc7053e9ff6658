"""Dataset sources: entries are parsed or rejected, and a skill has one set of rows per process."""

from __future__ import annotations

import json
import shutil
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import numpy as np
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

import symphony_fl.learning.skills as registry
from symphony_fl.build.checks import check_recipe
from symphony_fl.build.components import held_out_tasks
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.learning.skills import SkillError, get_skill, install_rows
from symphony_fl.learning.skills.base import is_reserved
from symphony_fl.learning.skills.datasets.sources import Source, describe_test_splits, parse_source
from symphony_fl.sources.databases.benchmarks.spider import SAMPLE_FOLDER
from symphony_fl.sources.rows.benchmarks.loaders import SHIPPED


@pytest.fixture(autouse=True)
def _fresh_registry() -> Iterator[None]:
    """What a test installs is gone behind it."""
    skills = dict(registry.SKILLS)
    yield
    registry.SKILLS.update(skills)
    registry._INSTALLED.clear()


@pytest.fixture
def folder(tmp_path: Path) -> Path:
    """A hundred rows in the format of GSM8K."""
    rows = [
        {"question": f"What is {n} plus one?", "answer": f"It is <<{n}+1={n + 1}>>{n + 1}.\n#### {n + 1}"}
        for n in range(100)
    ]
    (tmp_path / "train.jsonl").write_text("".join(json.dumps(row) + "\n" for row in rows))
    return tmp_path


def _question(name: str) -> str:
    return get_skill(name).generate(np.random.default_rng(0)).prompt


@pytest.mark.parametrize(
    ("entry", "place", "split"),
    [
        ("gsm8k=openai/gsm8k:train", "openai/gsm8k", "train"),
        ("gsm8k=~/rows:dev-2", "~/rows", "dev-2"),
        ("gsm8k=/data/a:b=c d:test", "/data/a:b=c d", "test"),
    ],
)
def test_entries(entry: str, place: str, split: str) -> None:
    assert parse_source(entry) == Source("gsm8k", place, split)
    assert str(parse_source(entry)) == entry


@pytest.mark.parametrize(
    "entry",
    ["", "gsm8k", "gsm8k=:train", "gsm8k=/a", "gsm8k=/a:", "=/a:b", "gsm8k=/a:../b", "a b=/a:b", "nq=a:b"],
)
def test_entries_of_another_form_are_rejected(entry: str) -> None:
    with pytest.raises(SkillError, match="must"):
        parse_source(entry)


def test_any_entry_is_read_or_rejected() -> None:
    outcomes: Counter[str] = Counter()

    @given(st.text() | st.from_regex(r"\w*=[\w/~.]*:[\w.-]*", fullmatch=True))
    @example("gsm8k=/data/a:b:test")
    def read(entry: str) -> None:
        try:
            source = parse_source(entry)
        except SkillError:
            outcomes["refused"] += 1
            return
        outcomes["read"] += 1
        assert str(source) == entry and source.skill and source.place and "/" not in source.split

    read()
    assert outcomes["read"] and outcomes["refused"]


def test_a_relative_folder_is_not_a_hub_name(folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (folder / "openai" / "gsm8k").mkdir(parents=True)
    monkeypatch.chdir(folder)
    with pytest.raises(SkillError, match="or a folder from / or ~ on"):
        parse_source("gsm8k=openai/gsm8k:train")


def test_a_skill_draws_from_its_installed_rows(folder: Path) -> None:
    assert "plus one" not in _question("gsm8k")
    install_rows([f"gsm8k={folder}:train"], ["gsm8k", "nq"])
    assert "plus one" in _question("gsm8k").rpartition("Q: ")[2]
    assert get_skill("gsm8k").difficulties == range(1, 2)


def test_installing_again_reads_nothing_and_other_rows_are_rejected(folder: Path) -> None:
    entry = f"gsm8k={folder}:train"
    install_rows([entry], ["gsm8k"])
    (folder / "train.jsonl").unlink()
    install_rows([entry], ["gsm8k"])
    install_rows([], ["nq", "sort"])  # a recipe that does not use the skill
    for other in ([f"gsm8k={SHIPPED / 'gsm8k'}:train"], []):
        with pytest.raises(SkillError, match="this process has already loaded"):
            install_rows(other, ["gsm8k"])
    assert "plus one" in _question("gsm8k")


def test_one_skill_has_one_source(folder: Path) -> None:
    with pytest.raises(SkillError, match="'gsm8k' already has the source"):
        install_rows([f"gsm8k={folder}:train", f"gsm8k={folder}:test"], ["gsm8k"])


def test_a_folder_of_spider(tmp_path: Path) -> None:
    shutil.copytree(SAMPLE_FOLDER, tmp_path / "spider")
    rows = json.loads((tmp_path / "spider" / "dev.json").read_text())
    (tmp_path / "spider" / "few.json").write_text(json.dumps([row | {"question": "What?"} for row in rows]))
    install_rows([f"spider_sample={tmp_path / 'spider'}:few"], ["spider_sample"])
    assert _question("spider_sample").endswith("Question: What?\nSQL:")
    registry._INSTALLED.clear()
    with pytest.raises(SkillError, match=r"no train.json in it"):
        install_rows([f"spider_sample={tmp_path / 'spider'}:train"], ["spider_sample"])


def test_a_recipe_is_evaluated_on_its_rows(folder: Path) -> None:
    entry = f"gsm8k={folder}:train"
    recipe = load_recipe("gsm8k", [f"tasks.sources=[{entry}]", "tasks.held_out=5"])
    assert recipe.tasks.sources == [entry]
    tasks = held_out_tasks(recipe)  # in a process that has checked no recipe
    assert len(tasks) == 5 and all("plus one" in task.prompt and is_reserved(task.prompt) for task in tasks)
    assert check_recipe(recipe) is recipe
    with pytest.raises(RecipeError, match="tasks.sources: the bundled rows: this process has already loaded"):
        check_recipe(load_recipe("gsm8k"))
    (folder / "train.jsonl").write_text("{}\n")
    with pytest.raises(RecipeError, match="row 1: no field 'question'"):
        registry._INSTALLED.clear()
        check_recipe(recipe)


def test_training_on_an_evaluation_split_is_warned_of() -> None:
    assert describe_test_splits(["gsm8k=/data/test:train", "nq=/data:latest"]) == []
    test, dev = describe_test_splits(["gsm8k=openai/gsm8k:test", "spider_sample=/data:dev"])
    assert "gsm8k=openai/gsm8k:train" in test and "--test FILE" in test and "'dev'" in dev
