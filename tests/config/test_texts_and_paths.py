"""Prompt texts survive every way in which a recipe is written, and row paths are relative to the recipe."""

from __future__ import annotations

from pathlib import Path

import pytest

from symphony_fl.config.received import MAX_PROMPT
from symphony_fl.config.recipe import RecipeError, dump_yaml, escape_references, load_recipe, recipe_from_json

TEXTS = [
    "One.\n\n\tTwo.\r\n",
    "👩\u200d💻\u00a0日本語\u2028x",
    "${oc.env:HOME}",
    "\\${a} \\\\${{ \\n",
    "???",
    "1e3",
    "09",
    "no",
]


@pytest.mark.parametrize("text", TEXTS)
def test_prompt_texts_round_trip(text: str, tmp_path: Path) -> None:
    rows = {"name": "mine", "template": text, "stop": [text], "labels": [text]}
    (tmp_path / "mine.yaml").write_text(dump_yaml({"tasks": {"system": text, "rows": [rows]}}))
    recipe = load_recipe(str(tmp_path / "mine.yaml"))
    assert recipe.tasks.system == text and recipe.tasks.rows[0].model_dump(include=set(rows)) == rows
    (tmp_path / "recipe.json").write_text(recipe.to_json())
    assert load_recipe(str(tmp_path / "recipe.json")) == recipe_from_json(recipe.to_json()) == recipe
    assert load_recipe("smoke", [f"tasks.system={escape_references(text)}"]).tasks.system == text


def test_a_dollar_sign_before_a_column_is_not_a_reference(tmp_path: Path) -> None:
    file = tmp_path / "mine.yaml"
    file.write_text(
        'seed: 3\nlearner: {kl: 1e-3}\ntasks:\n  rows:\n    - template: "Price: ${price} ${seed}"\n'
    )
    assert load_recipe(str(file)).tasks.rows[0].template == "Price: ${price} ${seed}"
    with pytest.raises(RecipeError, match=r"for a literal \$\{, write \\\$\{"):
        load_recipe("smoke", ["tasks.system=Price: ${price}"])


def test_prompt_texts_are_bounded() -> None:
    load_recipe("smoke", ["tasks.system=" + "é" * MAX_PROMPT])
    for text, problem in (("x" * (MAX_PROMPT + 1), "limit of 20000"), ("\x1b[2J", "must not contain")):
        with pytest.raises(RecipeError, match=f"tasks.system.*{problem}"):
            load_recipe("smoke", [f"tasks.system={text}"])


def test_relative_paths(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "data/test").mkdir(parents=True)
    (tmp_path / "link.csv").symlink_to("blob")
    rows = (
        "[{source: data/a.CSV, test: data/test, files: [link.csv, owner/name, ~/b.tsv], rewards: ['r.py:f']}]"
    )
    (tmp_path / "mine.yaml").write_text(f"tasks: {{rows: {rows}}}")
    (loaded,) = load_recipe(str(tmp_path / "mine.yaml")).tasks.rows
    assert (loaded.source, loaded.test) == (f"{tmp_path}/data/a.CSV", f"{tmp_path}/data/test")
    assert loaded.files == [f"{tmp_path}/link.csv", "owner/name", "~/b.tsv"]
    assert loaded.rewards == [f"{tmp_path}/r.py:f"]
    monkeypatch.chdir(tmp_path)
    assert load_recipe("smoke", [f"tasks.rows={rows}"]).tasks.rows == [loaded]
