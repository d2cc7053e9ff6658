"""Products with frozen float32 weights in bfloat16, for `model.autocast`.

Intel's AMX and AMD's AVX-512 multiply bfloat16 several times as fast as float32. The adapter, the residual stream and
the norms stay in float32. The weights keep their type and digest, so another CPU continues or serves the same run in
float32.

oneDNN's layout of a weight serves one direction, so the forward and the backward pass each cache a copy. oneDNN also
keeps megabytes for each shape that it has seen, so inputs are padded to a few sizes.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any

import torch
from torch.nn.functional import linear, pad, scaled_dot_product_attention
from torch.utils.weak import WeakIdKeyDictionary

from symphony_fl.learning.model.hardware import has_amx

TILE_ROWS = 16  # that AMX multiplies at once
BLOCK_ROWS = 512
QUERY_STEP = 64
KEY_STEP = 128
MIN_QUERIES = 192  # with fewer, float32 attends as fast
EAGER_QUERIES = 128  # whose scores stay in the CPU's cache

_HAS_AMX = has_amx()
_copies: Any = WeakIdKeyDictionary()  # type: ignore[no-untyped-call]


def multiply(x: torch.Tensor, weights: Sequence[torch.Tensor]) -> torch.Tensor:
    """Return the outputs of linear layers side by side, in float32. Only `x` gets a gradient."""
    y: torch.Tensor = _Product.apply(x, *weights)  # type: ignore[no-untyped-call]
    return y


def multiply_back(dy: torch.Tensor, weights: Sequence[torch.Tensor]) -> torch.Tensor:
    """Return the gradient of the input of `multiply`."""
    return _apply_copy(dy, _load_copy(weights, transposed=True))


def attend(
    queries: torch.Tensor, keys: torch.Tensor, values: torch.Tensor, bias: torch.Tensor
) -> torch.Tensor:
    """Return the attention [B, H, n, D] over grouped keys and values [B, K, L, D], under a bias [B, 1, n, L]."""
    count = queries.shape[2]
    if count < MIN_QUERIES:
        return scaled_dot_product_attention(queries, keys, values, bias, enable_gqa=True)
    extra_queries = -count % QUERY_STEP
    extra_keys = -keys.shape[2] % KEY_STEP
    # Without AMX, the fused kernel gains nothing from bfloat16.
    compute = partial(scaled_dot_product_attention, enable_gqa=True) if _HAS_AMX else _attend_eagerly
    mixed = compute(
        pad(queries.bfloat16(), (0, 0, 0, extra_queries)),
        pad(keys.bfloat16(), (0, 0, 0, extra_keys)),
        pad(values.bfloat16(), (0, 0, 0, extra_keys)),
        pad(bias, (0, extra_keys, 0, extra_queries), value=torch.finfo(bias.dtype).min),
    )
    return mixed[:, :, :count].float()


def _attend_eagerly(
    queries: torch.Tensor, keys: torch.Tensor, values: torch.Tensor, bias: torch.Tensor
) -> torch.Tensor:
    """Return `attend` by plain products. Each block of queries reads only the chunks of keys that it sees."""
    lowest = torch.finfo(torch.bfloat16).min / 2
    blocks = []
    parts = (torch.split(one, EAGER_QUERIES, dim=2) for one in (queries, bias))
    for own, own_bias in zip(*parts, strict=True):
        is_seen = own_bias.amax(dim=(0, 1, 2)).view(-1, KEY_STEP).amax(dim=1) > lowest
        is_seen[0] = True  # padding sees nothing
        seen = is_seen.repeat_interleave(KEY_STEP).nonzero().squeeze(1)
        blocks.append(_BlockAttention.apply(own, keys, values, own_bias, seen))  # type: ignore[no-untyped-call]
    return torch.cat(blocks, dim=2)


def _weigh_keys(grouped: torch.Tensor, keys: torch.Tensor, bias: torch.Tensor) -> torch.Tensor:
    """Return the attention weights [B, K, H / K n, L] of scaled queries [B, K, H / K n, D]."""
    scores = grouped @ keys.mT
    finite = bias.clamp(min=torch.finfo(torch.bfloat16).min / 2).bfloat16()
    torch.unflatten(scores, 2, (-1, bias.shape[2])).add_(finite.unsqueeze(1))
    return scores.softmax(dim=-1)


def _apply_copy(x: torch.Tensor, copy: torch.Tensor) -> torch.Tensor:
    """Multiply in blocks of rows, whose rounded copies stay in the CPU's cache."""
    if not copy.is_mkldnn:
        return linear(x.bfloat16(), copy).float()
    rows = x.reshape(-1, x.shape[-1])
    y = x.new_empty(*x.shape[:-1], len(copy))
    outputs = y.view(-1, len(copy))
    for start in range(0, len(rows), BLOCK_ROWS):
        count = min(BLOCK_ROWS, len(rows) - start)
        step = TILE_ROWS if count <= BLOCK_ROWS // 4 else 4 * TILE_ROWS
        block = x.new_empty(count + -count % step, x.shape[-1], dtype=torch.bfloat16)
        block[:count] = rows[start : start + count]
        block[count:] = 0
        product = torch.ops.mkldnn._linear_pointwise(block, copy, None, "none", [], "")  # noqa: SLF001
        outputs[start : start + count] = product[:count]
    return y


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


class _BlockAttention(torch.autograd.Function):
    """The attention of some queries over the keys at the indices `seen`. The backward pass recomputes its weights."""

    @staticmethod
    def forward(
        ctx: Any,
        queries: torch.Tensor,
        keys: torch.Tensor,
        values: torch.Tensor,
        bias: torch.Tensor,
        seen: torch.Tensor,
    ) -> torch.Tensor:
        size = queries.shape[3]
        grouped = (queries * size**-0.5).reshape(*keys.shape[:2], -1, size)
        ctx.save_for_backward(grouped, keys, values, bias, seen)
        weights = _weigh_keys(grouped, keys.index_select(2, seen), bias.index_select(3, seen))
        return (weights @ values.index_select(2, seen)).view(queries.shape)

    @staticmethod
    def backward(ctx: Any, dy: torch.Tensor) -> tuple[torch.Tensor | None, ...]:  # type: ignore[override]
        grouped, keys, values, bias, seen = ctx.saved_tensors
        own_keys = keys.index_select(2, seen)
        weights = _weigh_keys(grouped, own_keys, bias.index_select(3, seen))
        d_mixed = dy.reshape(grouped.shape)
        d_weights = d_mixed @ values.index_select(2, seen).mT
        d_scores = torch.ops.aten._softmax_backward_data(d_weights, weights, -1, weights.dtype)  # noqa: SLF001
        return (
            (d_scores @ own_keys).view(dy.shape) * dy.shape[3] ** -0.5,
            torch.zeros_like(keys).index_copy_(2, seen, (grouped.mT @ d_scores).mT),
            torch.zeros_like(values).index_copy_(2, seen, (d_mixed.mT @ weights).mT),
            None,
            None,
        )


class _Product(torch.autograd.Function):
    """y = x W^T for a frozen W."""

    @staticmethod
    def forward(ctx: Any, x: torch.Tensor, *weights: torch.Tensor) -> torch.Tensor:
        ctx.weights = weights
        return _apply_copy(x, _load_copy(weights, transposed=False))

    @staticmethod
    def backward(ctx: Any, dy: torch.Tensor) -> tuple[torch.Tensor | None, ...]:  # type: ignore[override]
        return multiply_back(dy, ctx.weights), *[None] * len(ctx.weights)
