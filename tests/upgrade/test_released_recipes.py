"""Recipe files and overrides of earlier releases keep their meaning."""

import json
import shutil
from pathlib import Path

import pytest

from clients.protocol.messages import pack_greeting
from symphony_fl.build.checks import check_recipe
from symphony_fl.config.legacy import RENAMED, get_defaults
from symphony_fl.config.legacy_layers import RecipeWarning
from symphony_fl.config.recipe import RecipeError, load_recipe, recipe_from_json
from symphony_fl.launch.run_directory import adopt_stored_recipe
from symphony_fl.learning.model.model_check import ModelError
from symphony_fl.registry import get_model_spec

pytestmark = pytest.mark.filterwarnings("ignore::symphony_fl.config.legacy_layers.RecipeWarning")
KEYS = json.loads((Path(__file__).parent / "stored/surface-0.1.json").read_text())["keys"]


def write(folder, text, name="mine.yaml"):
    (folder / name).write_text(text)
    return str(folder / name)


@pytest.mark.parametrize(
    ("release", "count"), [("0.1", 25), ("0.2", 32), ("b85a6fcd", 37), ("0.3", 37), ("0.4", 37)]
)
def test_bundled_files_load_as_their_release_resolved_them(unpack, release, count):
    files = sorted(unpack(release, "recipes").glob("*.yaml"))
    assert len(files) == count
    for file in files:
        stored = recipe_from_json(file.with_suffix(".json").read_text())
        recipe = check_recipe(load_recipe(str(file)), local=False)
        assert stored.model.name in (recipe.model.name, f"{recipe.model.name}-gguf")
        without_name = {"model": {"name"}}
        assert recipe.model_dump(exclude=without_name) == stored.model_dump(exclude=without_name), file.name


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
            load_recipe(str(folder / f"{name}.yaml")),
            load_recipe(name.replace("default", "given_tasks")),
        )
        assert (
            old.model_copy(update={"name": new.name, "description": new.description}).digest == new.digest
        ), name


@pytest.mark.parametrize("name", ["epidemic", "gsm8k", "async_gossip"])
def test_a_single_copied_file_does_not_become_self_play(unpack, tmp_path, name):
    file = shutil.copy(unpack("0.1", "recipes") / f"{name}.yaml", tmp_path)
    with pytest.warns(RecipeWarning, match="without self-play|without the epidemic"):
        assert load_recipe(file).selfplay.name == "none"


def test_every_key_is_accepted_as_an_override(tmp_path):
    assert get_defaults() == KEYS and (len(KEYS), len(RENAMED)) == (129, 46)
    overrides = [f"{key}={value}" for key, value in KEYS.items()]
    assert load_recipe("default", overrides) == load_recipe(write(tmp_path, "format: 0.1", "default.yaml"))


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ("exchange.density=0.1 tracking.plots=false", "exchange.selection.density=0.1 tracking.plots=false"),
        ("exchange.keep=True exchange.coding=int4", "exchange.rule.keep=1 exchange.codec=int4"),
        (
            "exchange.selection=threshold exchange.threshold=3",
            "exchange.selection=threshold exchange.selection.factor=3 exchange.selection.density=0.05",
        ),
        (
            "exchange.schedule=adaptive exchange.density_decay=0.5",
            "exchange.selection.schedule=adaptive exchange.selection.schedule.gain=0.5",
        ),
        (
            "exchange.robust=clip exchange.agreement=2",
            "exchange.robust=clip exchange.robust.factor=1 exchange.robust.agreement=5",
        ),
        ("reward.shared=both reward.window=2", "reward=shared reward.window=2"),
        ("strategy=async_gossip clock.kind=wall", "strategy=async_gossip clock=wall"),
        ("memory.capacity=0", ""),
        ("format=0.1 strategy=fedavg", "strategy=fedavg"),
    ],
)
def test_old_overrides_equal_their_replacement(old, new):
    with pytest.warns(RecipeWarning, match="deprecated"):
        recipe = load_recipe("default", [*old.split(), "name=x", "description=y"])
    assert recipe == load_recipe("given_tasks", [*new.split(), "name=x", "description=y"])


def test_the_warning_names_replacements_and_ignored_keys():
    with pytest.warns(
        RecipeWarning, match=r"exchange.eta -> exchange.rule.eta.*Without effect: exchange.gamma\."
    ):
        load_recipe("default", ["exchange.eta=2", "exchange.gamma=0.1"])


def test_an_ambiguous_file_warns_until_it_declares_its_format(tmp_path, recwarn):
    text = "extends: default\nrounds: 2\n"
    assert load_recipe(write(tmp_path, text + "format: 0.2")).selfplay.name == "cells"
    assert not recwarn
    with pytest.warns(RecipeWarning, match="self-play since release 0.2"):
        assert load_recipe(write(tmp_path, text)).selfplay.name == "cells"
    assert load_recipe(write(tmp_path, text + "format: 0.1")).selfplay.name == "none"


def test_a_file_may_set_options_of_unselected_components(tmp_path):
    with pytest.warns(RecipeWarning, match=r"Without effect: topology\.degree"):
        assert load_recipe(write(tmp_path, "topology: {name: ring, degree: 2}")).topology.name == "ring"


def test_current_files_and_overrides_extend_an_old_file(tmp_path):
    write(tmp_path, "extends: default\nexchange: {density: 0.2}", "old.yaml")
    recipe = load_recipe(write(tmp_path, "extends: old.yaml\ntopology: full"), ["exchange.rule.eta=2"])
    assert (recipe.density, recipe.topology.name, recipe.exchange.rule.eta) == (0.2, "full", 2)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("exchange: {density: many}", "exchange.density = 'many': must be a number"),
        ("exchange: {density: 2}", "exchange.selection.density"),
        ("exchange: {coding: int9}", "int9"),
        ("exchange: {density: 0.1, desnity: 1}", "unknown key 'exchange.desnity'"),
        ("format: 0.3", "upgrade symphony-fl"),
        ("format: 0.1\nextends: given_tasks", "newer format"),
        ("stored_identity: '0123456789abcdef'", "unknown key"),
    ],
)
def test_invalid_files_are_rejected(tmp_path, text, message):
    with pytest.raises(RecipeError, match=message):
        load_recipe(write(tmp_path, text))


def test_a_stored_recipe_keeps_its_identity_unless_it_starts_a_new_run(unpack):
    run = unpack("0.1", "finished/default")
    recipe = load_recipe(str(run / "recipe.json"))
    assert recipe.identity == json.loads((run / "result.json").read_text())["recipe_digest"]
    assert recipe_from_json(recipe.to_json()) == recipe
    repeated = load_recipe(str(run / "recipe.json"), ["seed=0"])  # as a repeated `flwr run` resolves it
    assert repeated.identity != adopt_stored_recipe(repeated, run).identity == recipe.identity
    for override in ("exchange.eta=2", "exchange.rule.eta=2"):
        new = load_recipe(str(run / "recipe.json"), [override])
        assert (new.exchange.rule.eta, new.stored_identity) == (2, "")


def test_a_stored_smollm2_run_keeps_its_converted_weights(unpack, tmp_path, monkeypatch):
    name = load_recipe(str(unpack("0.1", "recipes/smollm2.json"))).model.name
    monkeypatch.setenv("SYMPHONY_CACHE", str(tmp_path))
    with pytest.raises(ModelError, match="copy it from the machine"):
        get_model_spec(name).locate()
    (tmp_path / "models/smollm2-0123").mkdir(parents=True)
    (tmp_path / "models/smollm2-0123.lock").touch()
    assert get_model_spec(name).locate() == tmp_path / "models/smollm2-0123"
