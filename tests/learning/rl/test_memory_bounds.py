"""A memory budget changes the size of each pass, and no result."""

import pytest
import torch
from random_models import ARCHITECTURES, HYBRIDS
from random_policies import compute_gradient, compute_reference_logprobs, create_policy, measure_error

from symphony_fl.learning.feedback.algorithms.dpo import DPO
from symphony_fl.learning.feedback.algorithms.private_dpo import PrivateDPO
from symphony_fl.learning.feedback.algorithms.rehearsal import Rehearsal
from symphony_fl.learning.feedback.algorithms.student import Student
from symphony_fl.learning.feedback.contents import Preference
from symphony_fl.learning.model import memory_budget
from symphony_fl.learning.model.memory_budget import (
    MemoryBudgetError,
    estimate_minimum_bytes,
    estimate_pass_bytes,
    plan_memory,
    set_memory_budget,
)
from symphony_fl.learning.prompts.prompt import Prompt
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.batches import Scored, encoded
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.micro_batches import needs_checkpointing, split_rows
from symphony_fl.learning.rl.policy_gradient import PolicyGradient

PROMPTS = ["Name a colour:", "2+2="]
ANSWERS = ["a long answer of many tokens, in chunks", "short", "a medium answer", "short"]
PAIRS = [(prompt, answer) for prompt in PROMPTS for answer in ANSWERS]
LONGEST = 54
WIDE = {"hidden_size": 256, "intermediate_size": 320, "num_hidden_layers": 3}
SETTINGS = GRPOSettings(prompts=2, samples=4, learning_rate=0.0, max_new_tokens=40, kl=0.1, max_grad_norm=1e9)
HEAD = {"targets": ("q_proj", "lm_head")}


@pytest.fixture(autouse=True)
def restore_budget(monkeypatch):
    monkeypatch.setattr(memory_budget, "_budget", None)


def limit_memory(policy, factor):
    """Allow `factor` times the working memory that the longest row needs."""
    shape = policy.forward(train=False).shape
    set_memory_budget(
        shape.resident_bytes + factor * (estimate_minimum_bytes(shape, LONGEST) - shape.resident_bytes)
    )


def encode(policy, pairs=PAIRS):
    return encoded(policy.base.tokenizer, pairs, torch.device("cpu"))


@pytest.mark.parametrize(
    ("architecture", "adapter", "settings"),
    [
        *((name, None, {}) for name in ARCHITECTURES | HYBRIDS),
        ("llama", None, WIDE),
        ("llama", {"kind": "lora_fa"}, WIDE),
        ("llama", HEAD, {}),
        ("mistral", HEAD, {"sliding_window": 8}),
        ("gemma2", None, {"final_logit_softcapping": 0.2}),
    ],
)
def test_gradients_equal_the_unchunked_computation(architecture, adapter, settings):
    policy = create_policy(architecture, adapter, **settings)
    rows = encode(policy)
    expected = compute_gradient(policy, compute_reference_logprobs(policy, rows))
    passes = []
    for factor in (1, 4, 1000):
        limit_memory(policy, factor)
        forward = policy.forward(train=True)
        assert needs_checkpointing(forward, rows.tokens) == (factor == 1)
        passes.append(len(list(split_rows(forward, rows.tokens, "train"))))
        assert measure_error(compute_gradient(policy, rows.logprobs(forward)), expected) < 1e-5
    assert passes[0] > passes[1] > passes[2] == 1


def step_grpo(learner):
    rollout = learner.sample(PROMPTS, 4, seed=0)
    learner.update([Scored(rollout, learner.digest(), torch.linspace(-1, 1, 8), 4)], 0, Meter())


def step_preferences(learner, algorithm):
    reference = learner.policy.initial(0)
    rehearsal = Rehearsal(learner, reference, list(map(Prompt, PROMPTS)), 2, 1.0, 0)
    pairs = [Preference(prompt, ANSWERS[0][:30], answer) for prompt in PROMPTS for answer in ANSWERS[1:3]]
    algorithm.learn(Student(learner, reference, 1, 4, 0, Meter(), rehearsal), pairs)


def step_value_head(learner):
    rows = encode(learner.policy)
    values = rows.states(learner.policy.forward(train=True))[:, 1:, 0] * rows.completion_mask
    learner.step([values.sum().square()], Meter())


STEPS = {
    "grpo": step_grpo,
    "sft": lambda learner: learner.imitate(PAIRS),
    "dpo": lambda learner: step_preferences(learner, DPO(0.1)),
    "private_dpo": lambda learner: step_preferences(learner, PrivateDPO(0.1, 0.5, 0.0, b"secret")),
    "value_head": step_value_head,
}


@pytest.mark.integration
@pytest.mark.parametrize("plain", [True, False])
@pytest.mark.parametrize("name", STEPS)
def test_every_loss_has_the_same_gradient_at_any_budget(name, plain):
    policy = create_policy("llama", {"plain": plain}, **WIDE)
    gradients = []
    for factor in (1000, 4, 1):
        limit_memory(policy, factor)
        STEPS[name](PolicyGradient(policy, SETTINGS))
        gradients.append(torch.cat([parameter.grad.flatten() for parameter in policy.parameters()]))
    assert all(measure_error(gradient, gradients[0]) < 1e-5 for gradient in gradients[1:])


def test_samples_do_not_depend_on_the_budget():
    policy = create_policy("qwen2")
    prompts = [Prompt(PROMPTS[0], ("a", "b")), Prompt(PROMPTS[1], ("c", "d"))]
    expected = PolicyGradient(policy, SETTINGS).sample(prompts, 12, seed=3)
    limit_memory(policy, 1)
    sizes = []
    policy.model.get_input_embeddings().register_forward_pre_hook(lambda _, ids: sizes.append(len(ids[0])))
    actual = PolicyGradient(policy, SETTINGS).sample(prompts, 12, seed=3)
    assert max(sizes) < 12 and actual.texts == expected.texts
    torch.testing.assert_close(actual.logprobs, expected.logprobs)


def test_logits_exist_one_chunk_at_a_time():
    policy = create_policy("qwen2")
    limit_memory(policy, 1)
    sizes = []
    policy.model.get_output_embeddings().register_forward_hook(
        lambda *call: sizes.append(call[2][..., 0].numel())
    )
    step_preferences(PolicyGradient(policy, SETTINGS), DPO(0.1))
    assert 1 < max(sizes) < SETTINGS.max_new_tokens


@pytest.mark.parametrize(
    ("architecture", "settings"), [*((name, {}) for name in ARCHITECTURES | HYBRIDS), ("llama", WIDE)]
)
def test_the_estimate_covers_the_saved_activations(architecture, settings):
    policy = create_policy(architecture, **settings)
    forward = policy.forward(train=True)
    ids = torch.arange(4 * 64).view(4, 64) % 60
    saved = {}

    def record(tensor):
        saved[tensor.untyped_storage().data_ptr()] = tensor.untyped_storage()
        return tensor.detach()

    with torch.autograd.graph.saved_tensors_hooks(record, torch.detach):
        forward.read_rows(ids, torch.ones_like(ids), torch.arange(64).expand(4, -1), checkpointed=False)
    weights = {parameter.untyped_storage().data_ptr() for parameter in policy.model.parameters()}
    actual = sum(storage.nbytes() for address, storage in saved.items() if address not in weights)
    layers = forward.shape.layers
    assert 1 < estimate_pass_bytes(forward.shape, "train", 4, 4, 64, 0) * layers / (layers + 1) / actual < 5


def test_a_row_that_cannot_fit_is_rejected_with_the_setting():
    policy = create_policy("llama")
    limit_memory(policy, 1)
    with pytest.raises(MemoryBudgetError, match=r"limits.memory: a sequence of 203 tokens needs about"):
        encode(policy, [("a:", "b" * 200)]).logprobs(policy.forward(train=True))


def test_ample_budgets_give_the_same_passes():
    shape = create_policy("llama", **WIDE).forward(train=False).shape
    plans = set()
    for budget in (6 * 10**9, 10**11):
        set_memory_budget(budget)
        plan = plan_memory(shape, 500)
        plans.add((plan.pass_bytes, plan.chunk_tokens, plan.packs_weights))
    assert len(plans) == 1
