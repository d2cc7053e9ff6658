"""A policy-gradient step whose results are checked, to test a device and its libraries."""

from __future__ import annotations

import torch

from symphony_fl.learning.model.adapters import Policy
from symphony_fl.learning.report import Meter
from symphony_fl.learning.rl.grpo_settings import GRPOSettings
from symphony_fl.learning.rl.policy_gradient import PolicyGradient
from symphony_fl.learning.rl.shared_prompts import completion_logprobs
from symphony_fl.learning.skipped import LogitsNotFinite, StepNotFinite

PROMPTS = ("rain", "12+30=")
SETTINGS = GRPOSettings(prompts=len(PROMPTS), samples=4, learning_rate=2e-4, max_new_tokens=8)


def check_training_step(policy: Policy, tolerance: float) -> list[tuple[bool, str]]:
    """Reset the adapter, take one step that reinforces all of its samples, and return (passed, finding) per check.

    The checks: sampling and training agree within `tolerance` (mean log-probability difference per token), every layer
    gets a gradient, and the samples become more probable. Non-finite values give a single failed check.
    """
    policy.set(policy.initial(0))
    gradient = PolicyGradient(policy, SETTINGS)
    try:
        rollout = gradient.sample(PROMPTS, SETTINGS.samples, seed=0)
        mask = rollout.completion_mask

        def score() -> torch.Tensor:
            """Return the sampled tokens' log-probabilities under the current adapter, flattened without padding."""
            tokens = rollout.prompt_ids, rollout.prompt_mask, rollout.completion_ids, mask
            return completion_logprobs(policy.forward(train=True), *tokens)[mask.bool()]

        before = score()
        gradient.step([-before.mean()], Meter())
    except (LogitsNotFinite, StepNotFinite) as error:
        return [(False, str(error))]
    with torch.no_grad():
        mismatch = float((before - rollout.logprobs[mask.bool()]).abs().mean())
        start = float(before.mean())
        end = float(score().mean())
    # B starts at zero, so A has no gradient yet.
    factors = [
        one for name, one in zip(policy.layout.names, policy.parameters(), strict=True) if ".lora_B." in name
    ]
    changed = sum(bool(factor.any()) for factor in factors)
    return [
        (
            mismatch <= tolerance,
            f"sampling and training differ by {mismatch:.1e} per token (limit {tolerance:.1e})",
        ),
        (changed == len(factors), f"the gradient reaches {changed} of {len(factors)} layers"),
        (end > start, f"the step moves the samples' log-probability per token from {start:.3f} to {end:.3f}"),
    ]
