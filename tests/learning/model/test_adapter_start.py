"""`adapter.start` reproduces an adapter that plain PEFT saved, or says why it cannot."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import torch
from safetensors.torch import load_file, save_file

from symphony_fl.build.checks import check_recipe
from symphony_fl.build.learners import recipe_policy, recipe_start
from symphony_fl.config.recipe import RecipeError, load_recipe
from symphony_fl.learning.model.base_model import load_base, load_modules
from symphony_fl.learning.saved_adapter import CONFIG, WEIGHTS


def save_adapter(folder: Path, dtype: torch.dtype = torch.float32, **options) -> str:
    from peft import LoraConfig, get_peft_model

    options = {"r": 4, "lora_alpha": 64, "target_modules": ["q_proj", "v_proj"]} | options
    model = get_peft_model(
        load_modules(load_base("tiny").source), LoraConfig(task_type="CAUSAL_LM", **options)
    )
    model.save_pretrained(folder)
    generator = torch.Generator().manual_seed(0)
    shapes = {name: tensor.shape for name, tensor in load_file(folder / WEIGHTS).items()}
    tensors = {
        name: (0.02 * torch.randn(shape, generator=generator)).to(dtype) for name, shape in shapes.items()
    }
    save_file(tensors, folder / WEIGHTS)
    return f"adapter.start={folder}"


@pytest.mark.parametrize(
    "options",
    [
        {},
        {"dtype": torch.bfloat16},
        {"dtype": torch.float16, "lora_dropout": 0.1},
        {"use_rslora": True},
        {"target_modules": "all-linear"},
        {"target_modules": r".*\.0\.mlp\.(up|down)_proj"},
        {"target_modules": ["q_proj", "absent"]},
        {"layers_to_transform": 0},
    ],
    ids=str,
)
def test_the_start_gives_the_logits_of_peft(options: dict, tmp_path: Path) -> None:
    from peft import PeftModel

    recipe = check_recipe(load_recipe("smoke", [save_adapter(tmp_path, **options)]))
    policy = recipe_policy(recipe)
    policy.set(recipe_start(recipe, policy)[0])
    reference = PeftModel.from_pretrained(load_modules(policy.base.source), tmp_path)
    tokens = torch.tensor([[5, 6, 7, 8]])
    torch.testing.assert_close(policy.model(tokens).logits, reference(tokens).logits)
    assert not torch.allclose(policy.base.model(tokens).logits, reference(tokens).logits, atol=1e-3)


def test_only_the_users_own_values_conflict(tmp_path: Path) -> None:
    start = save_adapter(tmp_path)
    adapter = load_recipe("tinyllama", [start]).adapter
    assert (adapter.rank, adapter.alpha, adapter.targets) == (4, 64.0, ["q_proj", "v_proj"])
    load_recipe("smoke", [start, "adapter.alpha=64", "adapter.targets=[v_proj,self_attn.q_proj]"])
    for key, value in (("alpha", "16"), ("rank", "8"), ("targets", "[q_proj]")):
        with pytest.raises(RecipeError, match=f"adapter.{key} = .* has .* leave it out"):
            load_recipe("smoke", [start, f"adapter.{key}={value}"])


@pytest.mark.parametrize(
    "setting",
    [
        {"use_dora": True},
        {"bias": "all"},
        {"modules_to_save": ["lm_head"]},
        {"alpha_pattern": {"q_proj": 2}},
        {"init_lora_weights": "pissa"},
        {"peft_type": "IA3"},
        {"a_future_variant": True},
    ],
    ids=str,
)
def test_unsupported_features_are_errors(setting: dict, tmp_path: Path) -> None:
    start = save_adapter(tmp_path)
    (tmp_path / CONFIG).write_text(json.dumps(json.loads((tmp_path / CONFIG).read_text()) | setting))
    with pytest.raises(RecipeError, match=f"{next(iter(setting))} = .* not supported; merge"):
        load_recipe("smoke", [start])


@pytest.mark.parametrize("file", [CONFIG, WEIGHTS])
def test_a_corrupt_file_is_named(file: str, tmp_path: Path) -> None:
    start = save_adapter(tmp_path)
    (tmp_path / file).write_text("[]")
    with pytest.raises(RecipeError, match=f"{file} is unreadable"):
        load_recipe("smoke", [start])


def test_a_device_checks_an_adapter_that_the_server_lacks(tmp_path: Path) -> None:
    recipe = load_recipe("smoke", [f"adapter.start={tmp_path}"])
    save_adapter(tmp_path, r=8, target_modules="all-linear")
    with pytest.raises(RecipeError, match="adapter.alpha = 16.0") as raised:
        check_recipe(recipe)
    assert str(tmp_path) not in raised.value.public


def test_a_stored_run_keeps_the_alpha_it_ran_with(tmp_path: Path) -> None:
    stored = json.loads(load_recipe("smoke", [f"adapter.start={tmp_path}"]).to_json())
    del stored["version"]
    (tmp_path / "recipe.json").write_text(json.dumps(stored))
    save_adapter(tmp_path, r=8, target_modules="all-linear")
    assert check_recipe(load_recipe(str(tmp_path / "recipe.json"))).adapter.alpha == 16


def test_a_finished_run_passes_on_its_own_targets(tmp_path: Path) -> None:
    (tmp_path / "recipe.json").write_text(load_recipe("smoke").to_json())
    save_adapter(tmp_path / "agents/0000/adapter", target_modules="all-linear")
    adapter = load_recipe("smoke", [f"adapter.start={tmp_path}"]).adapter
    assert (adapter.rank, adapter.targets) == (4, ["all-linear"])
    save_adapter(tmp_path / "agents/0001/adapter", r=2)
    with pytest.raises(RecipeError, match="differ in shape; name one"):
        load_recipe("smoke", [f"adapter.start={tmp_path}"])
