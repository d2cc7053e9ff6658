"""Packed weights give the float32 result."""

import pytest
import torch
from random_policies import compute_reference_logprobs, create_policy
from torch.nn.functional import linear

from symphony_fl.learning.model import packed_linear
from symphony_fl.learning.model.packed_linear import apply_linear, release_packed_weights, use_packed_weights
from symphony_fl.learning.rl.sampling import generate

pytestmark = pytest.mark.skipif(torch.backends.quantized.engine != "x86", reason="needs an x86 CPU")


def count_packed():
    return sum(packed is not None for _, packed in packed_linear._packed.values())


@pytest.mark.parametrize(
    ("dtype", "scale", "expected"),
    [(torch.bfloat16, 0.1, 1), (torch.float32, 0.1, 0), (torch.bfloat16, 1e6, 0)],
)
def test_only_representable_weights_are_packed(dtype, scale, expected):
    generator = torch.Generator().manual_seed(0)
    weight = (scale * torch.randn(300, 256, generator=generator)).to(dtype).float()
    x, bias = torch.randn(4, 2, 256, generator=generator), torch.randn(300, generator=generator)
    release_packed_weights()
    with use_packed_weights():
        for _ in range(2):
            torch.testing.assert_close(apply_linear(x, weight, bias), linear(x, weight, bias))
            weight.neg_()
    assert count_packed() == expected


@pytest.mark.parametrize("architecture", ["llama", "qwen2"])
def test_sampling_with_packed_weights_is_on_policy(architecture):
    policy = create_policy(architecture, hidden_size=256, intermediate_size=320)
    for weight in policy.base.model.parameters():
        weight.copy_(weight.bfloat16())
    release_packed_weights()
    forward, tokenizer = policy.forward(train=False), policy.base.tokenizer
    rollout = generate(forward, tokenizer, ["a:", "bcd:"] * 2, max_new_tokens=40, temperature=1.0, seed=0)
    assert count_packed() > 0
    assert not any("forward" in vars(module) for module in policy.model.modules())
    torch.testing.assert_close(rollout.logprobs, compute_reference_logprobs(policy, rollout).detach())
