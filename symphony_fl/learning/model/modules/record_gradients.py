"""Per-record gradients from one batched pass through a model's own modules, on any device.

As in `forward.RecordGradients`, each record multiplies by its own view of a trained factor, so autograd separates the
records. This needs every factor to be called on all tokens in the order of the rows, which `can_separate` tests.

Shapes: N records, each with an equal number of consecutive rows.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from functools import partial

import torch
from peft.tuners.lora import ParamWrapper
from torch.nn.functional import linear

from symphony_fl.learning.model.core_adapter import CoredB
from symphony_fl.learning.model.modules.module_forward import ModuleForward, replace_forwards

_PROBE_IDS = ((1, 2, 3, 4), (4, 3, 2, 1), (2, 4, 1, 3))


def compute_module_gradients(
    model: torch.nn.Module,
    parameters: Sequence[torch.nn.Parameter],
    records: int,
    compute_loss: Callable[[], torch.Tensor],
) -> list[torch.Tensor]:
    """Differentiate the sum of the records' losses, and return [N, *shape] for each parameter."""
    with _use_views(model, parameters, records) as views:
        return list(torch.autograd.grad(compute_loss(), views, materialize_grads=True))


def list_routed_parameters(model: torch.nn.Module) -> set[torch.nn.Parameter]:
    """Return the parameters of a mixture's experts and routers, whose computation mixes the rows."""
    routed: set[torch.nn.Parameter] = set()
    for name, module in model.named_modules():
        if isinstance(module, ParamWrapper) or name.endswith(".experts"):
            routed.update(module.parameters())
    return routed


def can_separate(model: torch.nn.Module, parameters: Sequence[torch.nn.Parameter]) -> bool:
    """Return whether the loss of one made-up row reaches the parameters only through that row's views."""
    if not list_routed_parameters(model).isdisjoint(parameters):
        return False
    forward = ModuleForward(model)
    ids = torch.tensor(_PROBE_IDS, device=forward.device)
    mask = torch.ones_like(ids)
    with _use_views(model, parameters, len(ids)) as views:
        states = forward.read_rows(ids, mask, mask.cumsum(dim=1) - 1, checkpointed=False)
        gradients = torch.autograd.grad(states[0, :, 0].sum(), [*views, *parameters], allow_unused=True)
    if any(direct is not None for direct in gradients[len(views) :]):
        return False
    others = [gradient[1:].any() for gradient in gradients if gradient is not None]
    return not torch.stack(others).any()


@contextmanager
def _use_views(
    model: torch.nn.Module, parameters: Sequence[torch.nn.Parameter], records: int
) -> Iterator[list[torch.Tensor]]:
    """Yield a view [N, *shape] of each parameter, which its module uses inside the context."""
    views: dict[torch.Tensor, torch.Tensor] = {
        one: one.detach().expand(records, *one.shape).requires_grad_() for one in parameters
    }
    forwards: dict[torch.nn.Module, Callable[[torch.Tensor], torch.Tensor]] = {}
    for module in model.modules():
        if type(module) is torch.nn.Linear and module.weight in views:
            forwards[module] = partial(_multiply, views[module.weight])
        elif type(module) is CoredB and module.core in views:
            forwards[module] = partial(_multiply_core, views[module.core], module.basis)
    with replace_forwards(forwards):
        yield list(views.values())


def _multiply(weights: torch.Tensor, inputs: torch.Tensor) -> torch.Tensor:
    """Apply each record's weight [N, out, in] to its share of the inputs [..., in]."""
    records, outputs, width = weights.shape
    if inputs.numel() == width:  # the placeholder token of `ModuleForward.project`
        return linear(inputs, weights[0].detach())
    products = inputs.reshape(records, -1, width) @ weights.mT
    return products.reshape(*inputs.shape[:-1], outputs)


def _multiply_core(cores: torch.Tensor, basis: torch.Tensor, inputs: torch.Tensor) -> torch.Tensor:
    """Compute `CoredB` with each record's core."""
    return linear(_multiply(cores, inputs), basis)
