"""The part of an adapter that a private run trains."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import torch

from symphony_fl.learning.model.adapters import Policy, is_trained
from symphony_fl.learning.model.layer_names import find_layer, list_layer_numbers


def select_factors(policy: Policy, share: float) -> list[torch.nn.Parameter]:
    """Return the B factors of the last `share` of the layers, and those outside any layer."""
    named = dict(zip(policy.layout.names, policy.parameters(), strict=True))
    numbers = list_layer_numbers(named)
    frozen = numbers[: -max(1, round(share * len(numbers)))]
    return [named[name] for name in named if is_trained("lora_fa", name) and find_layer(name) not in frozen]


def drop_routed_factors(policy: Policy, factors: list[torch.nn.Parameter]) -> list[torch.nn.Parameter]:
    """Return the factors outside a mixture's experts and routers, which need a pass per row; all if none remains."""
    unrouted = policy.list_unrouted_factors()
    return [one for one in factors if one in unrouted] or factors


@contextmanager
def train_only(policy: Policy, parameters: Sequence[torch.nn.Parameter]) -> Iterator[None]:
    """Freeze the other parameters inside the context, so that a backward pass ends at the first trained layer."""
    frozen = [one.requires_grad_(False) for one in set(policy.parameters()) - set(parameters)]
    try:
        yield
    finally:
        for parameter in frozen:
            parameter.requires_grad_(True)
