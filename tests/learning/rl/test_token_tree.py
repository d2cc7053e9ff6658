"""Rows with a long common start are read as one tree, with the gradient of separate rows."""

import pytest
import torch
from random_models import ARCHITECTURES
from random_policies import compute_gradient, compute_reference_logprobs, create_policy, measure_error

from symphony_fl.learning.model import frozen_prefix, llama_forward, memory_budget
from symphony_fl.learning.model.forward import LlamaForward
from symphony_fl.learning.rl import micro_batches
from symphony_fl.learning.rl.batches import encoded

START = "the tools "
PAIRS = [(START + text, answer) for text in ("x", "yes") for answer in ("ab", "acde", "ab")]
WIDE = {"hidden_size": 256, "intermediate_size": 256}


@pytest.fixture(autouse=True)
def short_prefix(monkeypatch):
    monkeypatch.setattr(micro_batches, "LONG_PREFIX", len(START))
    monkeypatch.setattr(llama_forward, "QUERY_BLOCK", 8)


@pytest.fixture
def passes(monkeypatch):
    """The tokens of each pass, and whether it was checkpointed."""
    seen = []
    read_rows = LlamaForward.read_rows

    def record(self, ids, *rest, checkpointed):
        seen.append((ids.numel(), checkpointed))
        return read_rows(self, ids, *rest, checkpointed=checkpointed)

    monkeypatch.setattr(LlamaForward, "read_rows", record)
    return seen


def measure_gradient_error(policy):
    rows = encoded(policy.base.tokenizer, PAIRS, policy.base.device)
    shared = compute_gradient(policy, rows.logprobs(policy.forward(train=True)))
    return measure_error(shared, compute_gradient(policy, compute_reference_logprobs(policy, rows)))


@pytest.mark.parametrize("architecture", ARCHITECTURES)
def test_every_family_keeps_its_gradient(architecture):
    assert measure_gradient_error(create_policy(architecture)) < 1e-3


def test_each_distinct_prefix_is_read_once(passes):
    policy = create_policy("llama", **WIDE)
    assert measure_gradient_error(policy) < 1e-4
    start = encoded(policy.base.tokenizer, [(START, "")], policy.base.device).prompt_ids.numel()
    assert passes == [(start + len("x" + "yes") + 2 * len("abcde"), False)]


def test_a_small_budget_checkpoints_and_splits_the_tree(passes, monkeypatch):
    policy = create_policy("llama", **WIDE)
    budget = memory_budget.estimate_minimum_bytes(policy.forward(train=True).shape, 22)
    monkeypatch.setattr(memory_budget, "_budget", budget)
    assert measure_gradient_error(policy) < 1e-4
    assert len(passes) > 1
    assert all(tokens <= 22 and checkpointed for tokens, checkpointed in passes)


@pytest.mark.parametrize("as_tree", [True, False])
def test_the_layers_below_the_adapter_read_a_prefix_once(monkeypatch, as_tree):
    monkeypatch.setattr(frozen_prefix, "MIN_TOKENS", 8)
    monkeypatch.setattr(frozen_prefix, "BLOCK", 8)
    if not as_tree:
        monkeypatch.setattr(micro_batches, "LONG_PREFIX", 99)
        monkeypatch.setattr("symphony_fl.learning.rl.shared_prompts.MIN_SHARED_PREFIX", 8)
    reads = []

    def record(*parts):
        reads.append(len(parts[0]))
        return frozen_prefix.FrozenPrefix(*parts)

    monkeypatch.setattr(llama_forward, "FrozenPrefix", record)
    policy = create_policy("llama", {"layers": 1}, **WIDE)
    rows = encoded(policy.base.tokenizer, PAIRS, policy.base.device)
    with torch.no_grad():
        assert torch.equal(*(rows.logprobs(policy.forward(train=False)) for _ in range(2)))
    policy.set(policy.get() * 2)
    assert measure_gradient_error(policy) < 1e-4
    assert reads == [8]
