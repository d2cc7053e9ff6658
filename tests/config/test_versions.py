"""Stored recipes, runs and pins stay valid when a release adds options."""

from __future__ import annotations

import json
import tarfile
from pathlib import Path

import pytest
import yaml
from device import greeting
from in_this_process import run_here

from clients.home.founding import HomeError
from clients.home.home import Home
from clients.service.service import Service
from symphony_fl.config.option import Options
from symphony_fl.config.recipe import RecipeError, check_run_folder, load_recipe, recipe_from_json
from symphony_fl.metrics.history import History
from symphony_fl.stored.added_options import VERSION, get_added_options
from symphony_fl.training.plan import save_recipe

STORED = Path(__file__).parent / "stored"
RELEASED = json.loads((STORED / "options_v1.json").read_text())
# Options of sections and components that are newer than version 1, as first released. Append only.
NEWER_SECTIONS: dict[str, str] = {
    **dict.fromkeys(("PrivacyOptions", "CohortOptions", "CohortModel"), ""),
    "AutonomousOptions": "name open_ended seconds max_wait peer_timeout window max_backlog",
    "TreeOptions": "name fan_in eta decay",
    "GroundedOptions": (
        "name bootstrap bootstrap_batch bootstrap_rate group weight kl most examples passages checks agreement"
    ),
    "QueriesOptions": "name written",
    "RequestsOptions": "name group weight unserved incomplete",
    "VotesOptions": "name pool fraction confidence balance warmup",
    "PromptsOptions": "name examples fraction",
    "TRLConfigOptions": (
        "loss_type importance_sampling_level delta sapo_temperature_neg sapo_temperature_pos vespo_k_neg "
        "vespo_k_pos vespo_lambda_neg vespo_lambda_pos mask_truncated_completions top_entropy_quantile "
        "entropy_coef off_policy_mask_threshold use_bias_correction_kl per_device_train_batch_size "
        "gradient_checkpointing"
    ),
}


def test_every_new_option_has_a_value_for_stored_recipes() -> None:
    sections = [Options]
    for section in sections:
        sections += [
            sub for sub in section.__subclasses__() if sub.__module__.startswith("symphony_fl.config")
        ]
    first = RELEASED["options"] | NEWER_SECTIONS
    assert {section.__name__ for section in sections} == set(first), "list new sections in NEWER_SECTIONS"
    for section in sections:
        stored = [name for name, field in section.model_fields.items() if not field.exclude]
        assert sorted(stored) == sorted([*first[section.__name__].split(), *get_added_options(section)]), (
            f"{section.__name__}: list a new option in ADDED, and convert a removed one in stored/recipes.py"
        )


@pytest.mark.parametrize("digest", RELEASED["recipes"])
def test_version_1_keeps_its_text_digest_and_identity(digest: str, tmp_path: Path) -> None:
    text, file = RELEASED["recipes"][digest], tmp_path / "recipe.json"
    file.write_text(text)
    recipe = load_recipe(str(file))
    assert recipe == recipe_from_json(text)
    assert (recipe.to_json(), recipe.digest, recipe.identity) == (text, digest, digest)
    new_run = load_recipe(str(file), [f"seed={recipe.seed}"])
    assert (new_run.version, new_run.digest) == (VERSION, digest), "pins still match the same settings"
    check_run_folder(new_run, tmp_path)


def test_version_2_keeps_its_identity() -> None:
    digest, text = min(RELEASED["recipes"].items())
    recipe = recipe_from_json(json.dumps(json.loads(text) | {"version": 2}))
    assert (recipe.digest, recipe.identity) == (digest, "720c91df44b32851")


@pytest.mark.parametrize("version", [VERSION + 1, 0, True, "2", None])
def test_unknown_versions_are_rejected(version: object, tmp_path: Path) -> None:
    file = tmp_path / "recipe.json"
    file.write_text(json.dumps(load_recipe("smoke").model_dump() | {"version": version}))
    with pytest.raises(RecipeError, match="upgrade symphony-fl"):
        load_recipe(str(file))
    with pytest.raises(RecipeError, match="upgrade symphony-fl"):
        recipe_from_json(file.read_text())


def test_a_saved_recipe_holds_every_value_and_its_version(tmp_path: Path) -> None:
    recipe = load_recipe("fedavg", ["tasks.rows=[{name: mine, source: /rows.csv}]"])
    file = save_recipe(recipe, tmp_path / "run")
    assert yaml.safe_load(file.read_text()) == {"version": VERSION} | recipe.model_dump()
    assert load_recipe(str(file)) == recipe
    file.write_text(file.read_text().replace(f"version: {VERSION}", "version: 99"))
    with pytest.raises(RecipeError, match="upgrade symphony-fl"):
        load_recipe(str(file))


def test_the_digest_covers_every_setting_and_the_identity_only_shared_ones() -> None:
    base = load_recipe("smoke")
    shared = "model.name=smollm2 model.revision=v2 adapter.rank=2 exchange.codec=sign".split()
    shared += ["seed=1", "tasks.skills=[sort]"]
    other = "rounds=9 tracking.plots=false limits.at_once=2 model.device=cuda learner.supervised=1".split()
    for override in (*shared, *other):
        recipe = load_recipe("smoke", [override])
        assert recipe.digest != base.digest, override
        assert (recipe.identity != base.identity) == (override in shared), override


def test_an_agent_accepts_new_limits_but_not_a_new_learner(tmp_path: Path) -> None:
    service = Service(0, lambda run: Home(tmp_path / "home"), lasting=True)
    service.answer("hello", greeting(load_recipe("smoke")))
    service.answer(
        "hello", greeting(load_recipe("smoke", ["limits.round_timeout=5", "tracking.plots=false"]))
    )
    assert service.agent.recipe.limits.round_timeout == 5
    service.close()
    with pytest.raises(HomeError, match="another recipe"):
        service.answer("hello", greeting(load_recipe("smoke", ["learner.steps=2"])))


def test_a_run_of_version_1_resumes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("SYMPHONY_HOME", str(tmp_path / "symphony"))
    with tarfile.open(STORED / "run_v1.tar.xz") as archive:
        archive.extractall(tmp_path)
    run = tmp_path / "run"
    for home in run.glob("agents/*"):
        home.chmod(0o700)
    stored = {file: file.read_bytes() for file in (run / "recipe.json", *run.glob("agents/*/founding.json"))}
    (rows,) = load_recipe(str(run / "recipe.json")).tasks.rows
    assert (rows.levels, rows.prompt) == ("none", "prompt")

    result = run_here(str(run / "recipe.json"), [], run)

    assert (result["status"], result["rounds"]) == ("completed", 3)
    assert result["recipe_digest"] == json.loads((run / "agents/0000/peers.json").read_text())["recipe"]
    history = History(run / "history.jsonl")
    assert history.mean("train", "merged")[3] == 1, "updates signed by the old release are merged"
    assert not [name for event in history for name in event.metrics if name.startswith("refused/")]
    assert stored == {file: file.read_bytes() for file in stored}
