"""Hints for options that users know from other libraries, and the lists of recipes and examples."""

import pytest

from symphony_fl.cli.main import main
from symphony_fl.cli.recipes import PURPOSES
from symphony_fl.config.explain import option_paths
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import recipe_names
from symphony_fl.config.synonyms import SYNONYMS
from symphony_fl.examples import DATA


@pytest.mark.parametrize(
    ("words", "hint"),
    [
        ("run smoke learning_rate=1e-4", "did you mean 'learner.learning_rate'"),
        ("run smoke num_generations=8", "did you mean 'learner.samples'"),
        ("run smoke adapter.r=4", "did you mean 'adapter.rank'?"),
        ("run smoke learner.beta=0.1", "did you mean 'learner.kl'?"),
        ("run smoke density=0.1", "did you mean 'exchange.selection.density'"),
        ("run smoke --rounds 3", "write rounds=VALUE"),
        ("compare smoke --lora-alpha=3", "write adapter.alpha=VALUE"),
        ("train a.csv --num-train-epochs 3", "write --epochs"),
        ("train a.csv --model m --rank 2 adapter.rank=4", "sets adapter.rank, which is also given"),
        ("train a.csv --lr 1e-4", "write --learning-rate"),
        ("train a.csv", "name a model with --model"),
    ],
)
def test_error_names_the_real_option(words, hint, capsys):
    assert main(words.split()) == 2
    assert hint in capsys.readouterr().err


def test_synonyms_name_existing_keys():
    assert {key for key in SYNONYMS.values() if key[0] != "-"} <= {*option_paths(Recipe)}


def test_each_bundled_recipe_has_one_purpose():
    assert sorted(" ".join(PURPOSES.values()).split()) == sorted(recipe_names())


def test_examples_are_copied_without_replacing_changes(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    assert main(["examples"]) == 0
    (tmp_path / "examples/data/inbox.csv").write_text("mine")
    assert main(["examples"]) == 0
    assert "inbox.csv (your changed file was not replaced)" in capsys.readouterr().out
    assert (tmp_path / "examples/data/inbox.csv").read_text() == "mine"
    assert (tmp_path / "examples/data/shop.sqlite").read_bytes() == (DATA / "shop.sqlite").read_bytes()
