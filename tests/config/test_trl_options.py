"""Validation of the GRPOConfig settings in local and received recipes."""

from __future__ import annotations

import json

import pytest

from symphony_fl.build.checks import check_recipe
from symphony_fl.config.recipe import RecipeError, load_recipe, recipe_from_json


@pytest.mark.parametrize(
    ("name", "value", "message"),
    [
        ("entropy_coeff", 0.1, "did you mean 'entropy_coef'"),
        ("loss_type", "cispoo", "did you mean 'cispo'"),
        ("top_entropy_quantile", 2.0, "at most 1"),
        ("beta", 0.1, "set learner.kl instead"),
        ("num_generations", 4, "set learner.samples instead"),
        ("output_dir", "out", "not allowed"),
        ("push_to_hub", True, "not allowed"),
        ("report_to", "wandb", "not allowed"),
        ("use_vllm", True, "not allowed"),
        ("trust_remote_code", True, "not allowed"),
        ("top_p", 0.9, "built-in sampler"),
        ("warmup_steps", 3, "between rounds"),
        ("dataloader_num_workers", 4, "unknown key"),
    ],
)
def test_rejected_settings(name: str, value: object, message: str) -> None:
    with pytest.raises(RecipeError, match=message):
        load_recipe("trl", [f"learner.config.{name}={value}"])
    values = json.loads(load_recipe("trl").to_json())
    values["learner"]["config"][name] = value
    with pytest.raises(RecipeError, match=message):
        recipe_from_json(json.dumps(values))


@pytest.mark.parametrize(
    ("overrides", "message"),
    [
        ("config.sapo_temperature_pos=2", "loss_type=sapo"),
        ("config.use_bias_correction_kl=true", "learner.kl"),
        ("config.loss_type=cispo config.delta=2", "no effect"),
        ("config.loss_type=cispo normalization=token", "only one"),
    ],
)
def test_settings_without_effect_are_rejected(overrides: str, message: str) -> None:
    recipe = load_recipe("smoke", ["learner=trl", *(f"learner.{item}" for item in overrides.split())])
    with pytest.raises(RecipeError, match=message):
        check_recipe(recipe)


def test_a_recipe_stored_without_the_section_still_loads() -> None:
    recipe = load_recipe("smoke", ["learner=trl"])
    values = json.loads(recipe.to_json())
    values["learner"].pop("config", None)
    assert recipe_from_json(json.dumps(values)) == recipe
