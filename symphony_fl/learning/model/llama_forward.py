"""The forward pass of a Llama with adapters, as plain functions over tensors.

It computes what transformers' `LlamaForCausalLM` computes, up to rounding, in fewer operations: a small model spends
most of a step in the modules' Python. `forward.py` decides which models come here; `symphony bench learn` measures
both ways.

In a narrow model, the number of operations sets the cost:

- The adapter is folded into the weights: W' = W + s B A, computed once per reading, not once per token.
- Linear layers with the same input (q, k, v; gate, up) are one matrix product.
- The gradient goes to the factors alone, and that of W' is never formed (`_FoldedLinear`).

In a wide one (`PACKED_FROM`), arithmetic and memory do. Its weights are never copied, padding is left out of the linear
layers, attention is fused, and the key-value cache stores each prompt once.

Touvron et al., "LLaMA", arXiv 2302.13971; rotary positions: Su et al., arXiv 2104.09864; grouped queries: Ainslie et
al., arXiv 2305.13245.

Shapes: B rows, n new tokens, L tokens in the cache and new, H heads, K key-value heads, D entries per head, V
vocabulary; R of the B n new tokens are no padding.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import torch
from torch.nn.functional import embedding, linear, scaled_dot_product_attention, silu

from symphony_fl.learning.model.heap import checkpoint_layer, trim_heap
from symphony_fl.learning.model.key_values import ForkingKeyValues, KeyValues
from symphony_fl.learning.model.packed_linear import apply_linear

PACKED_FROM = 256
"""Entries of a hidden state from which a model is wide: SmolLM2 has 576, the toy model 96."""


@dataclass(frozen=True)
class Factors:
    """The adapter of one linear layer: W + ``scale`` B A."""

    a: torch.Tensor  # [r, in]
    b: torch.Tensor  # [out, r]
    scale: float


@dataclass(frozen=True)
class Projection:
    """Linear layers with the same input, side by side; their adapters are folded into ``weight``.

    Attributes
    ----------
    weight : [out, in], without gradient; the layers' outputs one after the other.
    a, b : [R, in] and [out, R] with ``weight`` = W + b a, and with gradient to the adapters: their A one below the
        other, their scaled B along the diagonal. None where no layer has an adapter. With a first axis they are copies
        for so many records, whose gradients stay apart (`forward.RecordGradients`).
    """

    weight: torch.Tensor
    a: torch.Tensor | None = None
    b: torch.Tensor | None = None

    def __call__(self, x: torch.Tensor) -> torch.Tensor:
        if self.a is None or not torch.is_grad_enabled():
            return linear(x, self.weight)
        y: torch.Tensor = _FoldedLinear.apply(x, self.weight, self.a, self.b)  # type: ignore[no-untyped-call]
        return y


@dataclass(frozen=True)
class UnfoldedProjection(Projection):
    """A projection on the base model's own tensors: ``weight`` is W of its first layer, ``others`` of the rest."""

    others: tuple[torch.Tensor, ...] = ()

    def __call__(self, x: torch.Tensor) -> torch.Tensor:
        y = apply_linear(x, self.weight, others=self.others)
        if self.a is None or self.b is None:
            return y
        if self.a.dim() == x.dim() == 2:
            return y.addmm_(linear(x, self.a), self.b.mT)
        return y + (x.reshape(*self.a.shape[:-2], -1, x.shape[-1]) @ self.a.mT @ self.b.mT).view_as(y)


@dataclass(frozen=True)
class Layer:
    """The weights of one decoder layer, adapters folded in."""

    attention_norm: torch.Tensor
    qkv: Projection
    out: Projection
    mlp_norm: torch.Tensor
    gate_up: Projection
    down: Projection


@dataclass(frozen=True)
class Llama:
    """The tensors of a model at one moment. Folded weights do not follow the adapter: read the model again."""

    embedding: torch.Tensor  # [V, hidden]
    layers: tuple[Layer, ...]
    norm: torch.Tensor
    head: Projection
    inverse_frequencies: torch.Tensor  # [D / 2]
    attention_scaling: float  # of the rotary embedding; 1 but for YaRN
    eps: float
    heads: int
    kv_heads: int
    head_size: int
    context: int | None  # tokens it was made for
    packs: bool = True  # padding may be left out
    adapter_parameters: int = 0

    @property
    def is_wide(self) -> bool:
        return self.embedding.shape[1] >= PACKED_FROM


class Packing:
    """The R of B n new tokens that are no padding: only these pass through the linear layers.

    Parameters
    ----------
    mask : int64 [B, n], 0 on padding.
    drop : whether padding is left out; if not, R = B n.
    """

    def __init__(self, mask: torch.Tensor, *, drop: bool) -> None:
        self._shape = mask.shape
        places = mask.reshape(-1).nonzero().squeeze(1) if drop else None
        self._places = None if places is None or len(places) == mask.numel() else places

    def packed(self, x: torch.Tensor) -> torch.Tensor:
        """[R, C] from [B, n, C]."""
        flat = x.reshape(-1, x.shape[-1])
        return flat if self._places is None else flat.index_select(0, self._places)

    def padded(self, x: torch.Tensor) -> torch.Tensor:
        """[B, n, C] from [R, C], 0 on padding."""
        if self._places is not None:
            x = x.new_zeros(self._shape.numel(), x.shape[-1]).index_copy(0, self._places, x)
        return x.view(*self._shape, x.shape[-1])


def side_by_side(parts: Sequence[tuple[torch.Tensor, Factors | None]]) -> Projection:
    """The projection of layers with the same input, each given by its weight and its adapter, if it has one."""
    weights = [weight.detach() if weight.requires_grad else weight for weight, _ in parts]
    adapters = [adapter for _, adapter in parts if adapter is not None]
    a = b = None
    if adapters:
        a = torch.cat([adapter.a for adapter in adapters])
        blocks = [
            part.new_zeros(len(part), 0) if adapter is None else adapter.b * adapter.scale
            for part, adapter in parts
        ]
        b = torch.block_diag(*blocks)  # type: ignore[no-untyped-call]
    if min(weights[0].shape) >= PACKED_FROM:
        return UnfoldedProjection(weights[0], a, b, tuple(weights[1:]))
    weight = weights[0] if len(parts) == 1 else torch.cat(weights)
    if a is None or b is None:
        return Projection(weight)
    return Projection(torch.addmm(weight, b.detach(), a.detach()), a, b)


def llama_states(
    llama: Llama,
    ids: torch.Tensor,
    mask: torch.Tensor,
    positions: torch.Tensor,
    cache: KeyValues | None,
    *,
    checkpointed: bool = False,
) -> torch.Tensor:
    """The last layer's normalized states [B, n, hidden] at ``ids``, 0 on padding. Arguments as of `llama_logits`."""
    tokens, x = _layers(llama, ids, mask, positions, cache, checkpointed)
    return tokens.padded(_normalized(x, llama.norm, llama.eps))


def llama_logits(
    llama: Llama,
    ids: torch.Tensor,
    mask: torch.Tensor,
    positions: torch.Tensor,
    cache: KeyValues,
    *,
    last_only: bool,
) -> torch.Tensor:
    """Logits [B, n, V] of the token after each of ``ids``, or [B, 1, V] after the last; ``cache`` grows by n tokens.

    Logits of padding mean nothing.

    Parameters
    ----------
    ids, positions : int64 [B, n].
    mask : int64 [B, L], 0 on padding, over the tokens in the cache and the new ones.
    """
    tokens, x = _layers(llama, ids, mask, positions, cache)
    if last_only:
        return llama.head(_normalized(tokens.padded(x)[:, -1:], llama.norm, llama.eps))
    return tokens.padded(llama.head(_normalized(x, llama.norm, llama.eps)))


def _layers(
    llama: Llama,
    ids: torch.Tensor,
    mask: torch.Tensor,
    positions: torch.Tensor,
    cache: KeyValues | None,
    checkpointed: bool = False,
) -> tuple[Packing, torch.Tensor]:
    """The new tokens and their states [R, hidden] after the last layer."""
    bias = _attention_bias(mask, ids.shape[1])
    rotation = _rotation(llama, positions)
    tokens = Packing(mask[:, -ids.shape[1] :], drop=llama.packs and llama.is_wide)
    x = tokens.packed(embedding(ids, llama.embedding))  # [R, hidden], as everywhere but in attention

    def apply_layer(x: torch.Tensor, number: int) -> torch.Tensor:
        layer = llama.layers[number]
        qkv = tokens.padded(layer.qkv(_normalized(x, layer.attention_norm, llama.eps)))
        x = x + layer.out(tokens.packed(_attention(llama, qkv, rotation, bias, cache, number)))
        return x + _project_gated(layer.down, layer.gate_up(_normalized(x, layer.mlp_norm, llama.eps)))

    for number in range(len(llama.layers)):
        if llama.is_wide and (number == 0 or ids.shape[1] > 1):
            trim_heap()
        x = checkpoint_layer(apply_layer, x, number) if checkpointed else apply_layer(x, number)
    return tokens, x


def _project_gated(down: Projection, gate_up: torch.Tensor) -> torch.Tensor:
    if isinstance(down, UnfoldedProjection) and gate_up.requires_grad:
        result: torch.Tensor = _GatedLinear.apply(gate_up, down.weight, down.a, down.b)  # type: ignore[no-untyped-call]
        return result
    gate, up = gate_up.chunk(2, dim=-1)
    return down(silu(gate) * up)


def _normalized(x: torch.Tensor, weight: torch.Tensor, eps: float) -> torch.Tensor:
    return torch.rms_norm(x, weight.shape, weight, eps)


def _rotation(llama: Llama, positions: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
    """(cos, sin) [B, n, 1, D]; the sine's first half is negative, see `_rotated`."""
    angles = positions[:, :, None, None].float() * llama.inverse_frequencies
    cos, sin = angles.cos() * llama.attention_scaling, angles.sin() * llama.attention_scaling
    return torch.cat([cos, cos], dim=-1), torch.cat([-sin, sin], dim=-1)


def _rotated(x: torch.Tensor, rotation: tuple[torch.Tensor, torch.Tensor]) -> torch.Tensor:
    """Entry i and entry i + D/2 of each head turned by their position's angle."""
    cos, sin = rotation
    return torch.addcmul(x * cos, x.roll(x.shape[-1] // 2, dims=-1), sin)


def _attention_bias(mask: torch.Tensor, new: int) -> torch.Tensor:
    """0 where a new token may look, else the lowest number; [B, 1, 1, n, L]. Not -inf: padding sees nothing at all."""
    seen = mask.bool()[:, None, None, None, :]
    if new > 1:
        length = mask.shape[1]
        causal = torch.ones(new, length, dtype=torch.bool, device=mask.device).tril(length - new)
        seen = seen & causal
    lowest = torch.finfo(torch.float32).min
    return torch.zeros(seen.shape, device=mask.device).masked_fill(~seen, lowest)


def _attention(
    llama: Llama,
    qkv: torch.Tensor,
    rotation: tuple[torch.Tensor, torch.Tensor],
    bias: torch.Tensor,
    cache: KeyValues | None,
    number: int,
) -> torch.Tensor:
    """[B, n, H D] from [B, n, (H + 2 K) D]. Heads that share keys are further queries of one key-value head."""
    rows, new, _ = qkv.shape
    heads, kv_heads, size = llama.heads, llama.kv_heads, llama.head_size
    positional, values = qkv.view(rows, new, -1, size).split_with_sizes([heads + kv_heads, kv_heads], dim=2)
    turned, keys = _rotated(positional, rotation).transpose(1, 2).split_with_sizes([heads, kv_heads], dim=1)
    queries, values = turned.reshape(rows, kv_heads, -1, size), values.transpose(1, 2)  # [B, K, H / K n, D]
    if llama.is_wide:
        values = values.contiguous()  # a view would keep all of qkv until the backward pass
    if cache is not None:
        keys, values = cache.append(number, keys, values)
    is_shared = isinstance(cache, ForkingKeyValues) and cache.prefers_sharing(queries)
    if isinstance(cache, ForkingKeyValues) and not is_shared:
        keys, values = cache.expand(number)
    if isinstance(cache, ForkingKeyValues) and is_shared:
        mixed = cache.attend(number, queries, bias)
    elif llama.is_wide and new == 1:
        mixed = scaled_dot_product_attention(queries, keys, values, bias[:, 0])
    elif llama.is_wide:
        mixed = scaled_dot_product_attention(turned, keys, values, bias[:, 0], enable_gqa=True)
    else:
        scores = torch.matmul(queries, keys.transpose(2, 3)).view(rows, kv_heads, -1, new, keys.shape[2])
        weights = torch.add(bias, scores, alpha=size**-0.5).softmax(dim=-1)
        mixed = torch.matmul(weights.view(rows, kv_heads, -1, keys.shape[2]), values)
    return mixed.reshape(rows, heads, new, size).transpose(1, 2).reshape(rows, new, heads * size)


class _FoldedLinear(torch.autograd.Function):
    """y = x W'^T where W' = W + b a: gradients to x, a and b, none to W."""

    @staticmethod
    def forward(
        ctx: Any, x: torch.Tensor, weight: torch.Tensor, a: torch.Tensor, b: torch.Tensor
    ) -> torch.Tensor:
        ctx.save_for_backward(x, weight, a, b)
        return linear(x, weight)

    @staticmethod
    def backward(ctx: Any, dy: torch.Tensor) -> tuple[torch.Tensor | None, ...]:  # type: ignore[override]
        x, weight, a, b = ctx.saved_tensors
        x_needs, _, a_needs, b_needs = ctx.needs_input_grad
        dx = dy @ weight if x_needs else None
        records = a.shape[:-2]
        x, dy = x.reshape(*records, -1, x.shape[-1]), dy.reshape(*records, -1, dy.shape[-1])
        da = (dy @ b).mT @ x if a_needs else None
        db = dy.mT @ (x @ a.mT) if b_needs else None
        return dx, None, da, db


class _GatedLinear(torch.autograd.Function):
    """y = (silu(gate) up) (W + b a)^T. Recomputing the elementwise part halves the MLP's saved activations."""

    @staticmethod
    def forward(
        ctx: Any, gate_up: torch.Tensor, weight: torch.Tensor, a: torch.Tensor | None, b: torch.Tensor | None
    ) -> torch.Tensor:
        ctx.save_for_backward(gate_up, weight, a, b)
        gate, up = gate_up.chunk(2, dim=-1)
        return UnfoldedProjection(weight, a, b)(silu(gate).mul_(up))

    @staticmethod
    def backward(ctx: Any, dy: torch.Tensor) -> tuple[torch.Tensor | None, ...]:  # type: ignore[override]
        gate_up, weight, a, b = ctx.saved_tensors
        gate, up = gate_up.chunk(2, dim=-1)
        activated, dx, da, db = silu(gate), dy @ weight, None, None
        if a is not None:
            x, dy = (one.reshape(*a.shape[:-2], -1, one.shape[-1]) for one in (activated * up, dy))
            low_rank = dy @ b
            dx += (low_rank @ a).view_as(dx)
            da, db = low_rank.mT @ x, dy.mT @ (x @ a.mT)
        d_up = activated.mul_(dx)
        return torch.cat([torch.ops.aten.silu_backward(dx.mul_(up), gate), d_up], dim=-1), None, da, db
