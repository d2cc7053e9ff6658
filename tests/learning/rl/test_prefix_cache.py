"""A long prefix is read as rarely as possible, and the scores and gradients stay those of separate rows."""

from dataclasses import replace
from itertools import chain

import numpy as np
import pytest
import torch
from random_policies import compute_gradient, compute_reference_logprobs, create_policy, measure_error

from symphony_fl.learning.model import llama_forward, memory_budget, prefix_cache
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl import micro_batches, shared_prompts
from symphony_fl.learning.rl.batches import Scored, encoded
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.serving.completions import Job, complete_jobs

START = "the tools "
PREFIX_TOKENS = 8
FROZEN = range(1)
ADAPTED = range(1, 2)


@pytest.fixture(autouse=True, params=["tree", "cache"])
def layout(request, monkeypatch):
    """Make `START` a long prefix, whose rows are read as a tree or through a key-value cache."""
    monkeypatch.setattr(prefix_cache, "MIN_PREFIX", PREFIX_TOKENS)
    monkeypatch.setattr(prefix_cache, "BLOCK", PREFIX_TOKENS)
    monkeypatch.setattr(llama_forward, "SHORT_BLOCK", 3)
    monkeypatch.setattr(shared_prompts, "MIN_SHARED_PREFIX", PREFIX_TOKENS)
    if request.param == "tree":
        monkeypatch.setattr(micro_batches, "LONG_PREFIX", len(START))


@pytest.fixture
def reads(monkeypatch):
    """The layers of each reading of a prefix."""
    seen = []
    apply_layers = llama_forward._apply_layers

    def record(llama, layers, *rest, **options):
        if len(layers) < len(llama.layers):
            seen.append(layers)
        return apply_layers(llama, layers, *rest, **options)

    monkeypatch.setattr(llama_forward, "_apply_layers", record)
    return seen


@pytest.fixture
def policy():
    return create_policy("llama", {"layers": 1}, hidden_size=256, intermediate_size=256)


def encode_rows(policy, start=START, texts=("x", "yes")):
    pairs = [(start + text, answer) for text in texts for answer in ("ab", "acde")]
    return encoded(policy.base.tokenizer, pairs, policy.base.device)


def take_step(policy, batches):
    """Return the gradient of one step with a loss per batch, and the same from Transformers."""
    loss = -sum(compute_reference_logprobs(policy, rows).sum() for rows in batches)
    expected = torch.autograd.grad(loss, policy.parameters())
    settings = GRPOSettings(prompts=1, samples=2, learning_rate=1e-3, max_new_tokens=4, max_grad_norm=1e9)
    losses = (-rows.logprobs(policy.forward(train=True)).sum() for rows in batches)
    PolicyGradient(policy, settings).step(losses, Meter())
    actual = [parameter.grad for parameter in policy.parameters()]
    return [torch.cat([part.flatten() for part in parts]) for parts in (actual, expected)]


def test_passes_without_gradient_reuse_the_prefix_of_their_adapter(policy, reads):
    rows = encode_rows(policy)
    first = policy.get()
    with torch.no_grad():
        for adapter in (first, 2 * first, first, 2 * first):
            policy.set(adapter)
            actual = rows.logprobs(policy.forward(train=False))
            assert measure_error(actual, compute_reference_logprobs(policy, rows)) < 1e-5
    assert reads.count(FROZEN) == 1
    assert reads.count(ADAPTED) == 2


def test_single_requests_read_their_preamble_once_however_short(policy, reads):
    texts = ["x", "a longer input", "to: to: "]
    prompts = [Prompt(f"to: {text}=").mark_input(text) for text in texts]
    replies = [complete_jobs(policy, [Job(prompt, 3)])[0] for prompt in prompts]
    assert reads == [FROZEN, ADAPTED]
    for prompt, reply in zip(prompts, replies, strict=True):
        (plain,) = complete_jobs(policy, [Job(Prompt(prompt.text), 3)])
        assert reply.completions == plain.completions
        assert reply.confidence == pytest.approx(plain.confidence, rel=1e-4)


def test_the_memory_plan_covers_the_cached_prefixes(policy):
    shape = policy.forward(train=False).shape
    ids = torch.arange(2 * memory_budget.MIN_PREFIX)[None] % 20
    first = policy.get()
    with torch.no_grad():
        for factor in range(2 * memory_budget.CACHED_PREFIXES):
            policy.set(factor * first)
            forward = policy.forward(train=False)
            forward.states(ids, torch.ones_like(ids), torch.arange(ids.shape[1])[None], forward.new_cache())
    prefixes = prefix_cache._entries[forward.llama.embedding].values()
    held = sum(tensor.nbytes for one in prefixes for tensor in (one.states, *chain(*one.layers)))
    planned, without = (
        memory_budget.estimate_minimum_bytes(one, ids.shape[1])
        for one in (shape, replace(shape, caches_prefixes=False))
    )
    assert held <= planned - without < 1.5 * held


def test_a_cached_prefix_changes_no_bit(policy):
    rows = encode_rows(policy)
    with torch.no_grad():
        assert torch.equal(*(rows.logprobs(policy.forward(train=False)) for _ in range(2)))


def test_a_pass_outside_a_step_has_its_whole_gradient(policy, reads):
    rows = encode_rows(policy)
    with torch.no_grad():
        rows.logprobs(policy.forward(train=False))
    actual = compute_gradient(policy, rows.logprobs(policy.forward(train=True)))
    assert measure_error(actual, compute_gradient(policy, compute_reference_logprobs(policy, rows))) < 1e-4
    assert reads == [FROZEN, ADAPTED, ADAPTED]


def test_the_losses_of_a_step_share_one_prefix(policy, reads):
    batches = [encode_rows(policy), encode_rows(policy, texts=("no", "zz"))]
    assert measure_error(*take_step(policy, batches)) < 1e-4
    assert reads == [FROZEN, ADAPTED]
    assert measure_error(*take_step(policy, batches)) < 1e-4
    assert reads == [FROZEN, ADAPTED, ADAPTED]


def test_a_held_prefix_is_read_once_for_several_steps(policy, reads):
    rows = encode_rows(policy)
    with policy.hold_prefixes():
        actual = rows.logprobs(policy.forward(train=True)).detach()
        assert measure_error(actual, compute_reference_logprobs(policy, rows).detach()) < 1e-5
        for _ in range(2):
            assert torch.cosine_similarity(*take_step(policy, [rows]), dim=0) > 0.5
    assert reads == [FROZEN, ADAPTED]
    assert measure_error(*take_step(policy, [rows])) < 1e-4


def test_another_prefix_in_a_step_has_its_own_pass(policy, reads):
    batches = [encode_rows(policy), encode_rows(policy, "my toolset"), encode_rows(policy)]
    assert measure_error(*take_step(policy, batches)) < 1e-4
    assert reads == [FROZEN, ADAPTED, FROZEN, ADAPTED]


def test_a_reference_pass_may_interrupt_a_step(policy):
    rows = encode_rows(policy)
    expected = compute_gradient(policy, compute_reference_logprobs(policy, rows))
    with policy.share_prefix():
        logprobs = rows.logprobs(policy.forward(train=True))
        with torch.no_grad(), policy.holding(np.zeros_like(policy.get())):
            base = rows.logprobs(policy.forward(train=False))
            assert measure_error(base, compute_reference_logprobs(policy, rows)) < 1e-5
        (logprobs.sum(dim=1) * torch.linspace(-0.01, 0.01, len(rows))).logsumexp(dim=0).backward()
    actual = torch.cat([parameter.grad.flatten() for parameter in policy.parameters()])
    assert measure_error(actual, expected) < 1e-4


@pytest.mark.parametrize("tokens", [18, 22, 40])
def test_a_small_budget_keeps_the_gradient(policy, monkeypatch, tokens):
    budget = memory_budget.estimate_minimum_bytes(policy.forward(train=True).shape, tokens)
    monkeypatch.setattr(memory_budget, "_budget", budget)
    assert measure_error(*take_step(policy, [encode_rows(policy)] * 2)) < 1e-4


def test_recomputed_micro_batches_share_the_prefix(policy, reads, monkeypatch):
    halves = [slice(0, 4), slice(4, 8)]
    monkeypatch.setattr(micro_batches, "split_rows", lambda *_, **__: halves)
    rows = encode_rows(policy, texts=("x", "yes", "no", "zz"))
    assert measure_error(*take_step(policy, [rows])) < 1e-4
    assert reads == [FROZEN, ADAPTED]


def test_a_step_on_one_group_reads_the_prefix_of_the_whole_batch(policy, reads, monkeypatch):
    monkeypatch.setattr(micro_batches, "LONG_PREFIX", len(START))
    settings = GRPOSettings(prompts=2, samples=2, learning_rate=1e-3, max_new_tokens=4)
    gradient = PolicyGradient(policy, settings)
    rollout = gradient.sample([START + "a long request", START + "one more request"], 2, seed=0)
    advantages = torch.tensor([1.0, -1.0, 0.0, 0.0])
    gradient.update([Scored(rollout, gradient.digest(), advantages, 2)], 0, Meter())
    assert reads == [FROZEN, ADAPTED, ADAPTED]
