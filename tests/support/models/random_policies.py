"""Policies on small random models, and a reference computation that uses only Transformers."""

import numpy as np
import torch
from random_models import character_tokenizer, random_model

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.model.base_model import Base


def create_policy(architecture, adapter=None, **settings):
    base = Base(architecture, random_model(architecture, **settings), character_tokenizer(), bytes(16))
    if architecture == "mamba":  # PEFT cannot adapt its out_proj
        adapter = {"targets": ("in_proj",)}
    policy = Policy(base, rank=2, alpha=4, **(adapter or {}))
    start = policy.initial(0)
    policy.set(start + np.random.default_rng(0).normal(0, 0.05, start.shape).astype(np.float32))
    return policy


def compute_reference_logprobs(policy, rows):
    """Read each row alone, without padding, cache, chunks or dropout."""
    result = torch.zeros(rows.completion_ids.shape)
    for row in range(len(result)):
        prompt = rows.prompt_ids[row][rows.prompt_mask[row].bool()]
        completion = rows.completion_ids[row][rows.completion_mask[row].bool()]
        logits = policy.model.eval()(input_ids=torch.cat([prompt, completion])[None], use_cache=False).logits
        logprobs = logits[0, len(prompt) - 1 : -1].log_softmax(dim=1)
        result[row, : len(completion)] = logprobs.gather(1, completion[:, None])[:, 0]
    return result


def compute_gradient(policy, logprobs):
    """Differentiate a loss that couples all rows."""
    loss = (logprobs.sum(dim=1) * torch.linspace(-0.01, 0.01, len(logprobs))).logsumexp(dim=0)
    return torch.cat([part.flatten() for part in torch.autograd.grad(loss, policy.parameters())])


def measure_error(actual, expected):
    return float((actual - expected).norm() / expected.norm())
