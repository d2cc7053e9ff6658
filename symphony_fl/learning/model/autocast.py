"""Products with frozen float32 weights in bfloat16, for `model.autocast`.

Intel's AMX multiplies bfloat16 several times as fast as float32. The adapter, the residual stream and the norms stay in
float32. The weights keep their type and digest, so a CPU without AMX continues or serves the same run in float32.

oneDNN's layout of a weight serves one direction, so the forward and the backward pass each cache a copy.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import torch
from torch.nn.functional import linear
from torch.utils.weak import WeakIdKeyDictionary

_copies: Any = WeakIdKeyDictionary()  # type: ignore[no-untyped-call]


def multiply(x: torch.Tensor, weights: Sequence[torch.Tensor]) -> torch.Tensor:
    """Return the outputs of linear layers side by side, in float32. Only `x` gets a gradient."""
    y: torch.Tensor = _Product.apply(x, *weights)  # type: ignore[no-untyped-call]
    return y


def multiply_back(dy: torch.Tensor, weights: Sequence[torch.Tensor]) -> torch.Tensor:
    """Return the gradient of the input of `multiply`."""
    return _apply_copy(dy, _load_copy(weights, transposed=True))


def _apply_copy(x: torch.Tensor, copy: torch.Tensor) -> torch.Tensor:
    if not copy.is_mkldnn:
        return linear(x.bfloat16(), copy).float()
    y: torch.Tensor = torch.ops.mkldnn._linear_pointwise(x.bfloat16(), copy, None, "none", [], "")  # noqa: SLF001
    return y.float()


def _load_copy(weights: Sequence[torch.Tensor], *, transposed: bool) -> torch.Tensor:
    """Return the concatenated weights in bfloat16, in oneDNN's layout if it supports this CPU."""
    version = [(one.data_ptr(), one._version) for one in weights]  # noqa: SLF001
    if weights[0] not in _copies or _copies[weights[0]][0] != version:
        _copies[weights[0]] = (version, {})
    copies: dict[bool, torch.Tensor] = _copies[weights[0]][1]
    if transposed not in copies:
        copy = torch.cat([weight.bfloat16() for weight in weights])
        if transposed:
            copy = copy.T.contiguous()
        if torch.backends.mkldnn.is_available() and torch.ops.mkldnn._is_mkldnn_bf16_supported():  # type: ignore[no-untyped-call] # noqa: SLF001
            copy = torch.ops.mkldnn._reorder_linear_weight(copy, None)  # noqa: SLF001
        copies[transposed] = copy
    return copies[transposed]


class _Product(torch.autograd.Function):
    """y = x W^T for a frozen W."""

    @staticmethod
    def forward(ctx: Any, x: torch.Tensor, *weights: torch.Tensor) -> torch.Tensor:
        ctx.weights = weights
        return _apply_copy(x, _load_copy(weights, transposed=False))

    @staticmethod
    def backward(ctx: Any, dy: torch.Tensor) -> tuple[torch.Tensor | None, ...]:  # type: ignore[override]
        return multiply_back(dy, ctx.weights), *[None] * len(ctx.weights)
