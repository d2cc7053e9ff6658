"""A Granite model without recurrent layers shares its prompts as a Llama does."""

import pytest
from random_policies import compute_gradient, compute_reference_logprobs, create_policy, measure_error

from symphony_fl.learning.rl.batches import encoded
from symphony_fl.learning.rl.sampling import generate

GRANITE = {"layer_types": ["attention"] * 2, "num_local_experts": 0, "position_embedding_type": "rope"}
MULTIPLIERS = {
    "attention_multiplier": 0.4,
    "embedding_multiplier": 3,
    "residual_multiplier": 0.3,
    "logits_scaling": 2,
}
PAIRS = [
    (f"the same start of some length, then {text}", answer)
    for text in ("x", "yes")
    for answer in ("ab", "cde")
]


def count_read_tokens(policy):
    """Count the tokens that sampling and scoring read, without the placeholder that applies a logit scale."""
    sizes = []
    tokenizer = policy.base.tokenizer
    with policy.model.get_input_embeddings().register_forward_pre_hook(
        lambda _, ids: sizes.append(ids[0].numel())
    ):
        prompts = [prompt for prompt, _ in PAIRS]
        generate(policy.forward(train=False), tokenizer, prompts, max_new_tokens=1, temperature=1.0, seed=0)
        encoded(tokenizer, PAIRS, policy.base.device).logprobs(policy.forward(train=True))
    return sum(size for size in sizes if size > 1)


def test_granite_reads_as_few_tokens_as_a_llama():
    llama = count_read_tokens(create_policy("llama", {"plain": False}))
    assert count_read_tokens(create_policy("granitemoehybrid", {"plain": False}, **GRANITE)) == llama
    assert count_read_tokens(create_policy("granitemoehybrid")) > 2 * llama


@pytest.mark.parametrize("plain", [False, True])
def test_shared_prompts_give_the_gradient_of_whole_rows(plain):
    policy = create_policy("granitemoehybrid", {"plain": plain}, **GRANITE, **MULTIPLIERS)
    assert (policy.modules_because is None) == plain
    rows = encoded(policy.base.tokenizer, PAIRS, policy.base.device)
    shared = compute_gradient(policy, rows.logprobs(policy.forward(train=True)))
    assert measure_error(shared, compute_gradient(policy, compute_reference_logprobs(policy, rows))) < 1e-4


def test_only_recurrent_layers_need_memory_for_a_state():
    assert (
        create_policy("granitemoehybrid", {"plain": False}, **GRANITE).forward(train=True).shape.state_width
        == 0
    )
    assert create_policy("granitemoehybrid").forward(train=True).shape.state_width > 0
