"""Batched per-record gradients equal those of single rows, in every family of models."""

from functools import partial

import pytest
import torch
from random_models import ARCHITECTURES, HYBRIDS
from random_policies import create_policy, measure_error

from symphony_fl.learning.privacy.factors import drop_routed_factors, select_factors, train_only
from symphony_fl.learning.privacy.mechanism import compute_record_gradients, count_records
from symphony_fl.learning.rl.batches import encoded

PAIRS = [("2+2=", "4"), ("a longer prompt", "and answer"), ("x", "yz")]


def compute_loss(rows, forward):
    return rows.logprobs_apart(forward).sum()


def compute_gradients(policy, parameters, rows):
    parts = compute_record_gradients(policy, parameters, len(rows), partial(compute_loss, rows))
    return torch.cat([part.flatten(1) for part in parts], dim=1)


@pytest.mark.parametrize(
    ("architecture", "kind"), [*((name, "lora") for name in (*ARCHITECTURES, *HYBRIDS)), ("qwen2", "lora_sb")]
)
def test_one_pass_gives_the_gradient_of_each_row(architecture, kind):
    policy = create_policy(architecture, {"kind": kind})
    parameters = drop_routed_factors(policy, select_factors(policy, 1.0))
    rows = encoded(policy.base.tokenizer, PAIRS, policy.base.device)
    with train_only(policy, parameters):
        assert count_records(policy, rows.tokens.widths) >= len(rows)
        for index, batched in enumerate(compute_gradients(policy, parameters, rows)):
            (alone,) = compute_gradients(policy, parameters, rows[index : index + 1])
            assert measure_error(batched, alone) < 1e-3


def test_a_model_that_reorders_its_rows_gets_a_pass_for_each():
    policy = create_policy("qwen2")
    mlp = next(module for name, module in policy.model.named_modules() if name.endswith(".mlp"))
    mlp.register_forward_pre_hook(lambda _, inputs: inputs[0].transpose(0, 1))
    mlp.register_forward_hook(lambda _, inputs, output: output.transpose(0, 1))
    assert count_records(policy, (8, 2)) == 1


def test_a_row_that_would_rescale_the_positions_of_others_gets_its_own_pass():
    rope = {"rope_type": "longrope", "rope_theta": 1e4, "short_factor": [1.0] * 4, "long_factor": [2.0] * 4}
    policy = create_policy("phi3", rope_parameters=rope, original_max_position_embeddings=16)
    assert count_records(policy, (14, 2)) > count_records(policy, (15, 2)) == 1
