"""The inputs of LoRA's A and the output gradients of its B, as an optimizer sees them in either forward pass."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from typing import NamedTuple

import torch

Observer = Callable[[torch.Tensor, torch.Tensor], None]
"""Receives a factor and its vectors [..., D]."""


class Site(NamedTuple):
    """The factors of a linear layer, and its columns in the output of a concatenated projection."""

    a: torch.Tensor
    b: torch.Tensor
    columns: slice


def observe_sites(
    observer: Observer, sites: Sequence[Site], inputs: torch.Tensor, outputs: torch.Tensor
) -> None:
    """Pass on a projection's inputs now, and its output gradients in the backward pass."""

    def pass_gradient(gradient: torch.Tensor) -> None:
        for site in sites:
            observer(site.b, gradient[..., site.columns])

    for site in sites:
        observer(site.a, inputs)
    outputs.register_hook(pass_gradient)  # type: ignore[no-untyped-call]


@contextmanager
def observe_modules(observer: Observer, model: torch.nn.Module) -> Iterator[None]:
    """Observe the factors of a PEFT model's passes with gradient inside the context."""

    def record(
        is_a: bool, module: torch.nn.Linear, inputs: tuple[torch.Tensor], outputs: torch.Tensor
    ) -> None:
        if not outputs.requires_grad:
            return
        if is_a:
            observer(module.weight, inputs[0])
        else:
            outputs.register_hook(partial(observer, module.weight))  # type: ignore[no-untyped-call]

    with ExitStack() as hooks:
        for name, module in model.named_modules():
            if ".lora_" in name and isinstance(module, torch.nn.Linear):
                hooks.enter_context(module.register_forward_hook(partial(record, ".lora_A." in name)))
        yield
