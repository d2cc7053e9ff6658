"""Rows with a long common start are read as one tree, with the gradient of separate rows."""

import pytest
from random_models import ARCHITECTURES
from random_policies import compute_gradient, compute_reference_logprobs, create_policy, measure_error

from symphony_fl.learning.model import llama_forward, memory_budget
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


@pytest.mark.parametrize(
    ("start", "rest", "is_tree"), [(40, 90, True), (30, 4, True), (30, 20, False), (15, 1, False)]
)
def test_a_shorter_start_is_a_tree_only_if_it_is_most_of_a_row(monkeypatch, start, rest, is_tree):
    monkeypatch.setattr(micro_batches, "LONG_PREFIX", 40)
    policy = create_policy("llama", **WIDE)
    pairs = [("s" * start + letter, "a" * rest) for letter in "xy"]
    rows = encoded(policy.base.tokenizer, pairs, policy.base.device)
    assert micro_batches.prefers_tree(policy.forward(train=True), rows.tokens) == is_tree
