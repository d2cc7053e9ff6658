"""Dropout, hybrid caches and devices without float64."""

import pytest
import torch
from random_models import HYBRIDS
from random_policies import compute_gradient, compute_reference_logprobs, create_policy, measure_error
from torch.utils._python_dispatch import TorchDispatchMode
from torch.utils._pytree import tree_leaves

from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.batches import Scored, TextRows, encoded
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.rollouts import check_sampled
from symphony_fl.learning.rl.shared_prompts import completion_logits

PROMPTS = [Prompt(text, tuple("abcdefghijklmn")) for text in ("2+2=", "Name a colour:", "?")]
SETTINGS = GRPOSettings(prompts=3, samples=3, learning_rate=1e-3, max_new_tokens=7)


def sample(policy):
    rollout = PolicyGradient(policy, SETTINGS).sample(PROMPTS, 3, seed=0)
    return rollout, TextRows(
        rollout.prompt_ids, rollout.prompt_mask, rollout.completion_ids, rollout.completion_mask
    )


@pytest.mark.parametrize(
    ("architecture", "settings"),
    [
        ("gpt2", {"resid_pdrop": 0.1}),
        ("phi", {"resid_pdrop": 0.1}),
        ("opt", {"dropout": 0.1}),
        ("llama", {"attention_dropout": 0.1}),
        *((name, {}) for name in HYBRIDS),
    ],
)
def test_sampling_and_gradients_match_the_plain_model(architecture, settings):
    policy = create_policy(architecture, **settings)
    rollout, rows = sample(policy)
    assert len(set(rows.completion_mask.sum(dim=1).tolist())) > 1, "rows must end at different times"
    gradient = compute_gradient(policy, rows.logprobs(policy.forward(train=True)))
    expected = compute_reference_logprobs(policy, rows)
    torch.testing.assert_close(rollout.logprobs, expected.detach(), atol=1e-5, rtol=0)
    assert measure_error(gradient, compute_gradient(policy, expected)) < 1e-5


def test_adapter_dropout_applies_only_in_training():
    policy = create_policy("gpt2", {"dropout": 0.5})
    _, rows = sample(policy)
    for train in (True, False):
        first, second = (rows.logprobs(policy.forward(train=train)) for _ in range(2))
        assert torch.equal(first, second) != train


@torch.no_grad()
@pytest.mark.parametrize("architecture", ["lfm2", "qwen3_5_text"])
def test_hybrid_caches_are_reused_and_can_be_reordered(architecture):
    policy = create_policy(architecture)
    widths = []
    policy.model.get_input_embeddings().register_forward_pre_hook(
        lambda _, ids: widths.append(ids[0].shape[1])
    )
    rollout, rows = sample(policy)
    assert set(widths[1:]) == {1}
    logprobs = completion_logits(policy.forward(train=False), *rows.tokens).log_softmax(dim=2)
    chosen = logprobs.gather(2, rows.completion_ids[:, :, None])[:, :, 0] * rows.completion_mask
    torch.testing.assert_close(chosen, rollout.logprobs)


@pytest.mark.parametrize("architecture", ["llama", "qwen2"])
def test_no_operation_uses_float64(architecture):
    operations = set()

    class RecordFloat64(TorchDispatchMode):
        def __torch_dispatch__(self, function, types, args=(), kwargs=None):
            result = function(*args, **(kwargs or {}))
            if any(getattr(leaf, "dtype", None) == torch.float64 for leaf in tree_leaves((args, result))):
                operations.add(function.overloadpacket.__name__)
            return result

    policy = create_policy(architecture)
    learner = PolicyGradient(policy, SETTINGS)
    with RecordFloat64():
        rollout, _ = sample(policy)
        check_sampled(policy, rollout, temperature=1.0, max_new_tokens=7, seed=0, rows_per_pass=4)
        learner.update([Scored(rollout, learner.digest(), torch.linspace(-1, 1, 9), 3)], 0, Meter())
    assert operations - {"detach"} == {"rand"}, "uniforms are drawn on the host and go straight to NumPy"


@pytest.mark.parametrize("length", [3, 40])
def test_shared_prefixes_and_uneven_groups_keep_the_gradient(length):
    policy = create_policy("llama", hidden_size=256, intermediate_size=256)
    pairs = [
        (f"the same long instruction: {end}", letter * length)
        for end, letter in zip(["a", "bcd", "a", "ef", "a"], "vwxyz", strict=True)
    ]
    rows = encoded(policy.base.tokenizer, pairs, torch.device("cpu"))
    gradient = compute_gradient(policy, rows.logprobs(policy.forward(train=True)))
    assert measure_error(gradient, compute_gradient(policy, compute_reference_logprobs(policy, rows))) < 1e-5
