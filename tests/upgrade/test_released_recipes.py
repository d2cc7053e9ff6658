"""Stored recipes of earlier releases keep their meaning."""

import json

import pytest

from clients.protocol.messages import pack_greeting
from symphony_fl.build.checks import check_recipe
from symphony_fl.config.recipe import RecipeError, dump_yaml, load_recipe, recipe_from_json
from symphony_fl.launch.run_directory import adopt_stored_recipe
from symphony_fl.learning.model.model_check import ModelError
from symphony_fl.registry import get_model_spec
from symphony_fl.serving.exported import read_export


@pytest.mark.parametrize(
    ("release", "count"), [("0.1", 25), ("0.2", 32), ("b85a6fcd", 37), ("0.3", 37), ("0.4", 37), ("0.5", 37)]
)
def test_bundled_files_load_as_their_release_resolved_them(unpack, release, count):
    files = sorted(unpack(release, "recipes").glob("*.yaml"))
    assert len(files) == count
    for file in files:
        stored = recipe_from_json(file.with_suffix(".json").read_text())
        check_recipe(stored, local=False)
        if release != "0.1":  # its files have other keys
            assert load_recipe(str(file)).model_dump() == stored.model_dump(), file.name


def list_keys(value, prefix=""):
    if isinstance(value, list):
        return {key for item in value for key in list_keys(item, prefix)}
    if isinstance(value, dict):
        return {
            key
            for name, item in value.items()
            for key in {f"{prefix}.{name}", *list_keys(item, f"{prefix}.{name}")}
        }
    return set()


def test_a_handshake_names_only_the_new_options_that_the_run_uses(unpack):
    folder = unpack("0.4", "recipes")

    def list_new_keys(recipe, file):
        sent = pack_greeting("run", recipe)["recipe"]
        assert recipe_from_json(sent) == recipe
        return list_keys(json.loads(sent)) - list_keys(json.loads(file.read_text()))

    for file in folder.glob("*.json"):
        assert not list_new_keys(recipe_from_json(file.read_text()), file), file.name
    assert list_new_keys(load_recipe("smoke", ["adapter.layers=1"]), folder / "smoke.json") == {
        ".adapter.layers"
    }


def test_translation_matches_the_recipes_that_were_ported_unchanged(unpack):
    folder = unpack("0.1", "recipes")
    names = "default async_gossip async2_decentralized choco curriculum epidemic fedavg hetero smoke sparta"
    for name in names.split():
        old, new = (
            load_recipe(str(folder / f"{name}.json")),
            load_recipe(name.replace("default", "given_tasks")),
        )
        assert (
            old.model_copy(update={"name": new.name, "description": new.description}).digest == new.digest
        ), name


def test_a_corrupt_value_of_a_flat_recipe_is_named(unpack):
    values = json.loads(unpack("0.1", "recipes/default.json").read_text())
    values["exchange"]["keep"] = "many"
    with pytest.raises(RecipeError, match="exchange.keep = 'many'"):
        recipe_from_json(json.dumps(values))


def test_a_key_of_a_flat_recipe_is_rejected_with_its_replacement():
    with pytest.raises(RecipeError, match=r"exchange\.density.*exchange\.selection\.density"):
        load_recipe("default", ["exchange.density=0.1"])


def test_a_stored_recipe_keeps_its_identity_unless_it_starts_a_new_run(unpack):
    run = unpack("0.1", "finished/default")
    recipe = load_recipe(str(run / "recipe.json"))
    assert recipe.identity == json.loads((run / "result.json").read_text())["recipe_digest"]
    assert recipe_from_json(recipe.to_json()) == recipe
    repeated = load_recipe(str(run / "recipe.json"), ["seed=0"])  # as a repeated `flwr run` resolves it
    assert repeated.identity != adopt_stored_recipe(repeated, run).identity == recipe.identity
    new = load_recipe(str(run / "recipe.json"), ["exchange.rule.eta=2"])
    assert (new.exchange.rule.eta, new.stored_identity) == (2, "")


def test_a_stored_smollm2_run_keeps_its_converted_weights(unpack, tmp_path, monkeypatch):
    name = load_recipe(str(unpack("0.1", "recipes/smollm2.json"))).model.name
    monkeypatch.setenv("SYMPHONY_CACHE", str(tmp_path))
    with pytest.raises(ModelError, match="copy it from the machine"):
        get_model_spec(name).locate()
    (tmp_path / "models/smollm2-0123").mkdir(parents=True)
    (tmp_path / "models/smollm2-0123.lock").touch()
    assert get_model_spec(name).locate() == tmp_path / "models/smollm2-0123"


def test_a_recipe_that_was_shown_and_saved_still_loads(unpack, tmp_path):
    values = json.loads(unpack("0.5", "recipes/default.json").read_text())
    del values["version"]
    assert values["selfplay"]["bootstrap_round"] == 0
    (tmp_path / "mine.yaml").write_text(f"# digest 0123456789abcdef\n{dump_yaml(values)}")
    assert load_recipe(str(tmp_path / "mine.yaml")) == load_recipe("default")


def test_an_export_keeps_the_prompt_format_of_a_release_without_the_option(tmp_path):
    sections = {
        "model": {},
        "adapter": {},
        "learner": {},
        "tasks": {"rows": [{"name": "a", "metric": "sql"}]},
    }
    (tmp_path / "symphony.json").write_text(json.dumps(sections))
    (rows,) = read_export(tmp_path)[0].tasks.rows
    assert (rows.linking, rows.grammar, rows.candidates) == ("words", "templates", 0)
