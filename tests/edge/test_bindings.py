"""A device reads only the files and reward code that its owner named."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from symphony_fl.build.checks import check_recipe
from symphony_fl.config.allowed import Allowed
from symphony_fl.config.bindings import Bindings
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.edge.bindings import BINDINGS_FILE, parse_bindings, read_bindings, write_bindings
from symphony_fl.storage.private import EdgeError

DATA = Bindings(data={"mine": "/own/rows.csv"})
ALL = Bindings(DATA.data, {"mine": "/own/test.csv"}, {"mine": ["/own/r.py:f"]})
ELSEWHERE = (
    "source: /no/a.csv, test: /no/t.csv, partition: dirichlet, concentration: 2, rewards: ['/no/r.py:g']"
)


def _load(rows: str, *overrides: str) -> Recipe:
    return load_recipe("smoke", ["tasks.skills=[mine]", f"tasks.rows=[{{name: mine, {rows}}}]", *overrides])


@pytest.mark.parametrize(
    ("bindings", "rows", "overrides", "fix"),
    [
        (Bindings(), "", [], "--data mine=PATH"),
        (Bindings(), "source: /other.csv", [], "--data mine=PATH"),
        (Bindings(), "files: [/listed.csv, /other.csv]", [], "mine=/other.csv:train"),
        (Bindings(), "source: /listed.csv, test: /other.csv", [], "--test mine=PATH"),
        (DATA, "test: /other.csv", [], "--test mine=PATH"),
        (DATA, "rewards: ['/r.py:f']", [], "--reward mine=FILE.py:FUNCTION"),
        (DATA, "rewards: ['trl.rewards:accuracy_reward']", [], "only reward code that its owner names"),
        (ALL, "reward_weights: [1, 2]", [], "one function per weight"),
        (DATA, "split: ../other", [], "not a path"),
        (DATA, "config: /other", [], "not a path"),
        (DATA, "", ["strategy=centralized"], "sends completions"),
        (DATA, "", ["selfplay=cells", "selfplay.share=2"], "sends tasks"),
        (DATA, "", ["tasks.rows=[]"], "needs an entry for 'mine'"),
        (DATA, "", ["model.name=smollm2", "model.revision=v2"], "--model smollm2@v2"),
    ],
)
def test_rejections_name_the_fix(bindings: Bindings, rows: str, overrides: list[str], fix: str) -> None:
    allowed = Allowed(sources=frozenset({"mine=/listed.csv:train"}), bindings=bindings)
    with pytest.raises(RecipeError, match=re.escape(fix)) as caught:
        allowed.check(_load(rows, *overrides))
    assert "/own" not in caught.value.public


def test_listed_sources_and_revisions_are_allowed() -> None:
    allowed = Allowed(frozenset({"a/b@v2"}), frozenset({"mine=/a.csv:train", "mine=/t.csv:test"}))
    allowed.check(_load("source: /a.csv, test: /t.csv", "model.name=a/b", "model.revision=v2"))


def test_bindings_replace_every_path_of_the_recipe() -> None:
    recipe = _load(ELSEWHERE)
    Allowed(bindings=ALL).check(recipe)
    own = _load("source: /own/rows.csv, test: /own/test.csv, rewards: ['/own/r.py:f']")
    assert ALL.apply(recipe.tasks.rows[0]) == own.tasks.rows[0]


def test_the_server_of_a_network_needs_no_files() -> None:
    sources = "tasks.skills=[mine,nq]", "tasks.sources=['nq=/no/nq:train']", "learner.max_new_tokens=64"
    recipe = _load(ELSEWHERE, "model.name=/no/model", "adapter.start=/no/adapter", *sources)
    assert check_recipe(recipe, local=False) == recipe
    with pytest.raises(RecipeError):
        check_recipe(recipe)


def test_options_are_parsed_and_stored(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for name in ("a=b.csv", "r.py"):
        (tmp_path / name).touch()
    write_bindings(tmp_path, parse_bindings(["mine=a=b.csv"], ["mine=."], ["mine=r.py:f", "mine=r.py:g"]))
    rewards = {"mine": [f"{tmp_path}/r.py:f", f"{tmp_path}/r.py:g"]}
    assert read_bindings(tmp_path) == Bindings(
        {"mine": f"{tmp_path}/a=b.csv"}, {"mine": str(tmp_path)}, rewards
    )
    (tmp_path / BINDINGS_FILE).write_text('{"data": 1}')
    with pytest.raises(EdgeError, match="symphony up"):
        read_bindings(tmp_path)


@pytest.mark.parametrize(
    ("data", "rewards", "problem"),
    [
        (["rows.csv"], [], "must be NAME=PATH"),
        (["mine=gone.csv"], [], "no such file"),
        (["mine=.", "mine=."], [], "given twice"),
        ([], ["mine=r.py"], "must be NAME=FILE.py:FUNCTION"),
        ([], ["mine=gone.py:f"], "no such file"),
        ([], ["mine=not_installed.rewards:f"], "no such file or module"),
    ],
)
def test_bad_options_are_rejected(data: list[str], rewards: list[str], problem: str) -> None:
    with pytest.raises(EdgeError, match=problem):
        parse_bindings(data, [], rewards)
