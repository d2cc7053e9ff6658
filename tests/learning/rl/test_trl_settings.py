"""The TRL learner's extra settings, memory budget and dropout."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import fields
from pathlib import Path
from typing import Any, get_args

import numpy as np
import pytest
import torch
from random_models import save_random_model

from symphony_fl.build.learners import recipe_learner, recipe_policy
from symphony_fl.config.recipe import load_recipe
from symphony_fl.config.trl import TRLConfigOptions
from symphony_fl.learning.model.memory_budget import MemoryBudgetError, set_memory_budget
from symphony_fl.learning.prompts.prompt import Prompt


@pytest.fixture(autouse=True)
def _reset_budget() -> Iterator[None]:
    yield
    set_memory_budget(None)


def _build_learner(*overrides: str, **config: object) -> Any:
    settings = [f"learner.config.{name}={str(value).lower()}" for name, value in config.items()]
    recipe = load_recipe(
        "smoke", ["learner=trl", "learner.prompts=4", "learner.samples=4", *overrides, *settings]
    )
    policy = recipe_policy(recipe)
    policy.set(policy.initial(0))
    return recipe_learner(recipe, policy, 0, None, {})


def _compute_gradient(learner: Any) -> np.ndarray:
    """Return Adam's first moment after one step, which is proportional to the gradient."""
    learner.improve(1, 1)
    return learner.state()["exp_avg"]


def _assert_close(actual: np.ndarray, expected: np.ndarray) -> None:
    assert np.linalg.norm(actual - expected) < 1e-5 * np.linalg.norm(expected)


def test_options_have_the_names_and_defaults_of_grpoconfig() -> None:
    from trl import GRPOConfig

    theirs = {field.name: field.default or 0 for field in fields(GRPOConfig)}
    differing = {name for name, value in TRLConfigOptions() if theirs[name] != value}
    assert differing <= {
        "loss_type",
        "use_bias_correction_kl",
        "per_device_train_batch_size",
        "gradient_checkpointing",
    }


@pytest.mark.parametrize("loss", get_args(TRLConfigOptions.model_fields["loss_type"].annotation)[1:])
def test_every_loss_trains(loss: str) -> None:
    learner = _build_learner(loss_type=loss)
    assert _compute_gradient(learner).any()
    assert learner.trainer.loss_type == loss


@pytest.mark.parametrize(
    "config",
    [
        {"entropy_coef": 0.1},
        {"top_entropy_quantile": 0.05},
        {"importance_sampling_level": "sequence"},
        {"delta": 1.001},
        {"off_policy_mask_threshold": 1e-6},
    ],
)
def test_settings_change_the_update(config: dict[str, object]) -> None:
    two_epochs = ("learner.inner_epochs=2", "learner.prompts=16", "learner.learning_rate=1e-4")
    default = _compute_gradient(_build_learner(*two_epochs))
    changed = _compute_gradient(_build_learner(*two_epochs, **config))
    assert np.linalg.norm(changed - default) > 1e-3 * np.linalg.norm(default)


@pytest.mark.integration
def test_only_truncated_completions_are_masked() -> None:
    short = "learner.max_new_tokens=1"
    assert _compute_gradient(_build_learner(short, entropy_coef=0.1)).any()
    assert not _compute_gradient(
        _build_learner(short, entropy_coef=0.1, mask_truncated_completions=True)
    ).any()
    learner = _build_learner(mask_truncated_completions=True)
    assert _compute_gradient(learner).any()
    ids = learner.policy.base.tokenizer(["ab"], add_special_tokens=False)["input_ids"][0]
    assert learner._has_ended(Prompt("", stop=("b",)), ids)
    assert not learner._has_ended(Prompt("", stop=("c",)), ids)


@pytest.mark.integration
def test_smaller_budgets_split_then_checkpoint_then_reject() -> None:
    learner = _build_learner()
    expected = _compute_gradient(learner)
    assert (learner.micro_batch.rows, learner.micro_batch.checkpointed) == (16, False)
    low, high, budgets = 1, 1 << 34, {}
    while high - low > 1:  # bisect to the smallest budget, collecting the plans on the way
        set_memory_budget(budget := (low + high) // 2)
        try:
            budgets[learner._plan_micro_batch()] = high = budget
        except MemoryBudgetError:
            low = budget
    for power in range(18, 26):
        set_memory_budget(budget := high + 2**power)
        budgets[learner._plan_micro_batch()] = budget
    assert any(plan.checkpointed for plan in budgets) and any(1 < plan.rows < 16 for plan in budgets)
    for plan, budget in budgets.items():
        learner = _build_learner()
        set_memory_budget(budget)
        _assert_close(_compute_gradient(learner), expected)
        assert learner.trainer.args.per_device_train_batch_size == plan.rows
    set_memory_budget(low)
    with pytest.raises(MemoryBudgetError, match=r"needs at least .* GB.*Raise limits\.memory"):
        learner.improve(1, 1)


def test_checkpointing_saves_fewer_activations() -> None:
    def count_saved(checkpointing: bool) -> int:
        sizes = []
        learner = _build_learner(gradient_checkpointing=checkpointing)
        with torch.autograd.graph.saved_tensors_hooks(
            lambda x: sizes.append(x.numel()) or x.detach(), lambda x: x
        ):
            learner.improve(1, 1)
        return sum(sizes)

    assert count_saved(True) < count_saved(False) / 3


@pytest.mark.parametrize("checkpointing", [False, True])
@pytest.mark.parametrize(
    ("architecture", "setting"), [("phi", "resid_pdrop"), ("llama", "attention_dropout"), ("opt", "dropout")]
)
def test_base_model_dropout_is_off(
    architecture: str, setting: str, checkpointing: bool, tmp_path: Path
) -> None:
    gradients = []
    for rate in (0.0, 0.3):
        folder = save_random_model(tmp_path / str(rate), architecture, **{setting: rate})
        # A random model earns no reward, so the gradient comes from the entropy bonus.
        learner = _build_learner(
            f"model.name={folder}", entropy_coef=1.0, gradient_checkpointing=checkpointing
        )
        gradients.append(_compute_gradient(learner))
    _assert_close(*gradients)


def test_cispo_does_not_clip_samples_of_the_current_policy() -> None:
    default, capped = (_build_learner(*cap, loss_type="cispo") for cap in ([], ["learner.clip_high=2"]))
    assert (default.trainer.epsilon_high, capped.trainer.epsilon_high) == (5, 2)
    gradients = [
        _compute_gradient(_build_learner("learner.max_grad_norm=1e6", loss_type=loss))
        for loss in ("cispo", "dapo")
    ]
    _assert_close(*gradients)
