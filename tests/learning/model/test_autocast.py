"""Products in bfloat16 give the float32 result up to rounding."""

import pytest
import torch
from random_policies import compute_gradient, compute_reference_logprobs, create_policy, measure_error

from symphony_fl.learning.model import autocast
from symphony_fl.learning.model.autocast import attend, multiply
from symphony_fl.learning.rl.sampling import generate
from symphony_fl.learning.rl.shared_prompts import completion_logprobs

WIDE = {"hidden_size": 256, "intermediate_size": 320}


def sample(policy):
    forward = policy.forward(train=False)
    prompts = ["a:", "bcd:"] * 2
    return generate(forward, policy.base.tokenizer, prompts, max_new_tokens=12, temperature=1.0, seed=0)


def score(policy, rows):
    columns = (rows.prompt_ids, rows.prompt_mask, rows.completion_ids, rows.completion_mask)
    return completion_logprobs(policy.forward(train=True), *columns) * rows.completion_mask


@pytest.mark.parametrize("rows", [3, 8, 100, 259])
def test_small_integers_are_multiplied_exactly_and_follow_the_weights(rows):
    generator = torch.Generator().manual_seed(0)
    x, dy, *weights = (
        torch.randint(-2, 3, shape, generator=generator).float()
        for shape in ((2, rows, 40), (2, rows, 24), (16, 40), (8, 40))
    )
    x.requires_grad_()
    for _ in range(2):
        y = multiply(x, weights)
        assert torch.equal(y, x @ torch.cat(weights).T)
        assert torch.equal(torch.autograd.grad(y, x, dy)[0], dy @ torch.cat(weights))
        weights[1].neg_()


@pytest.mark.parametrize("has_amx", [False, True])
def test_padding_does_not_change_attention(monkeypatch, has_amx):
    monkeypatch.setattr(autocast, "_HAS_AMX", has_amx)
    generator = torch.Generator().manual_seed(0)
    inputs = [
        torch.randn(2, heads, tokens, 16, generator=generator, requires_grad=True)
        for heads, tokens in ((4, 200), (2, 210), (2, 210))
    ]
    bias = torch.full((2, 1, 200, 210), torch.finfo(torch.float32).min).triu(11)
    bias[:, :, 128:, :128] = torch.finfo(torch.float32).min  # as another branch of a tree
    actual = attend(*inputs, bias)
    expected = torch.nn.functional.scaled_dot_product_attention(*inputs, bias, enable_gqa=True)
    assert 0 < measure_error(actual.detach(), expected.detach()) < 0.01
    gradients = (torch.autograd.grad(one.square().sum(), inputs) for one in (actual, expected))
    assert max(map(measure_error, *gradients, strict=True)) < 0.02


@pytest.mark.parametrize("layers", [0, 1])
def test_samples_and_gradients_are_close_to_those_of_transformers(layers):
    policy = create_policy("llama", {"autocast": True, "layers": layers}, **WIDE)
    rows = sample(policy)
    expected = compute_reference_logprobs(policy, rows)
    assert 1e-5 < measure_error(rows.logprobs * rows.completion_mask, expected.detach()) < 0.01
    gradient = compute_gradient(policy, score(policy, rows))
    assert 1e-4 < measure_error(gradient, compute_gradient(policy, expected)) < 0.05


def test_a_narrow_model_stays_in_float32():
    exact, rounded = (sample(create_policy("llama", {"autocast": on})) for on in (False, True))
    assert torch.equal(exact.logprobs, rounded.logprobs)


def test_the_copies_count_against_the_memory_budget():
    exact, rounded = (
        create_policy("llama", {"autocast": on}, **WIDE).forward(train=True).shape for on in (False, True)
    )
    assert rounded.resident_bytes - exact.resident_bytes == 2 * exact.packed_bytes > 0
    assert not rounded.packed_bytes
