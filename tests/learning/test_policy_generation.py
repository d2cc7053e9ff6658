"""A policy's choices follow its log-probabilities."""

from __future__ import annotations

import pytest
import torch

from symphony_fl.learning.model.adapters import Policy, get_policy
from symphony_fl.learning.policy_generation import PolicyGeneration

PROMPTS = ["<max>39=", "<reverse>abcd="]
CHOICES = ("9", "dcba", "3")


@pytest.fixture(scope="module")
def policy() -> Policy:
    policy = get_policy("tiny", "none", "float32", "cpu", "lora", 8, 16.0, "all-linear")
    policy.set(policy.initial(0))  # as good as no adapter
    return policy


def _logprob(policy: Policy, prompt: str, choice: str) -> float:
    """By transformers' modules, token by token."""
    tokenizer = policy.base.tokenizer
    asked = tokenizer([prompt])["input_ids"][0]
    told = tokenizer([choice], add_special_tokens=False)["input_ids"][0]
    with torch.no_grad():
        logits = policy.base.model(torch.tensor([asked + told])).logits[0]
    logprobs = torch.log_softmax(logits, dim=1)
    return sum(float(logprobs[len(asked) - 1 + at, token]) for at, token in enumerate(told))


def test_the_most_probable_choice_is_taken(policy: Policy) -> None:
    found = PolicyGeneration(policy, before_choice="", batch_size=1)(PROMPTS, choices=CHOICES)
    for prompt, one in zip(PROMPTS, found, strict=True):
        totals = torch.tensor([_logprob(policy, prompt, choice) for choice in CHOICES])
        chances = torch.softmax(totals, dim=0)
        assert one.text == CHOICES[int(chances.argmax())]
        assert one.confidence == pytest.approx(float(chances.max()), abs=1e-5)


def test_free_text_is_greedy_and_costs_its_tokens(policy: Policy) -> None:
    together = PolicyGeneration(policy)(PROMPTS, max_new_tokens=8)
    for prompt, one in zip(PROMPTS, together, strict=True):
        (alone,) = PolicyGeneration(policy)([prompt], max_new_tokens=8)
        assert (one.text, one.tokens) == (alone.text, alone.tokens)
        assert one.confidence == pytest.approx(alone.confidence, abs=1e-5) and 0 < one.confidence <= 1
        assert one.tokens > len(policy.base.tokenizer([prompt])["input_ids"][0])
