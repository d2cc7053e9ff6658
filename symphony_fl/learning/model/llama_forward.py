"""The forward pass of a Llama with adapters, as plain functions over tensors.

It matches transformers' Llama and dense Granite 4 up to rounding with fewer operations, since a small model spends
most of a step in the modules' Python overhead. `forward_choice.py` decides which models use it, and
`symphony bench learn` measures both.

In a narrow model, the number of operations sets the cost:

- The adapter is folded into the weights, W' = W + s B A, once per adapter state instead of once per token.
- Linear layers with the same input (q, k, v; gate, up) are one matrix product.
- The gradient goes to the factors alone, and that of W' is never formed (`_FoldedLinear`).

In a wide one (`PACKED_FROM`), arithmetic and memory do. Its weights are never copied, padding is left out of the linear
layers, attention is fused, and the key-value cache stores each prompt once. Its products may run in bfloat16
(`autocast.py`), and its passes may share a long prefix (`prefix_cache.py`).

Touvron et al., "LLaMA", arXiv 2302.13971; rotary positions: Su et al., arXiv 2104.09864; grouped queries: Ainslie et
al., arXiv 2305.13245.

Shapes: B rows, n new tokens, L cached and new tokens, H heads, K key-value heads, D head size, V vocabulary;
R non-padding tokens among the B n new ones.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import accumulate
from typing import Any, NamedTuple

import torch
from torch.nn.functional import embedding, linear, scaled_dot_product_attention, silu

from symphony_fl.learning.model.autocast import attend, multiply, multiply_back
from symphony_fl.learning.model.heap import checkpoint_layer, trim_heap
from symphony_fl.learning.model.key_values import ForkingKeyValues, KeyValues
from symphony_fl.learning.model.memory_budget import PACKED_FROM, QUERY_BLOCK
from symphony_fl.learning.model.observation import Observer, Site, observe_sites
from symphony_fl.learning.model.packed_linear import apply_linear
from symphony_fl.learning.model.prefix_cache import (
    Prefix,
    PrefixedKeyValues,
    RecordingKeyValues,
    SharedPrefix,
    load_prefix,
    measure_prefix,
)

SHORT_BLOCK = 256  # queries
FEW_TOKENS = 48  # whose attention is faster if the heads of a group read their keys together

Attention = Callable[[torch.Tensor, int], torch.Tensor]
"""Maps packed queries, keys and values [R, (H + 2 K) D] and their layer's index to the attention [R, H D]."""


class Tail(NamedTuple):
    """The new tokens of one sequence, whose first `start` tokens are in the `cache`."""

    ids: Sequence[int]
    start: int
    cache: Any

    def build_inputs(self, device: torch.device) -> tuple[torch.Tensor, torch.Tensor, torch.Tensor]:
        """Return the ids [1, n], the mask [1, L] and the positions [1, n]."""
        ids = torch.tensor([self.ids], device=device)
        end = self.start + len(self.ids)
        return ids, ids.new_ones(1, end), torch.arange(self.start, end, device=device)[None]


class Multipliers(NamedTuple):
    """The constant factors by which a Granite differs from a Llama."""

    embedding: float = 1.0
    residual: float = 1.0
    logits: float = 1.0


@dataclass(frozen=True)
class Factors:
    """The adapter of one linear layer: W + ``scale`` B A."""

    a: torch.Tensor  # [r, in]
    b: torch.Tensor  # [out, r]
    scale: float


@dataclass(frozen=True)
class Projection:
    """Linear layers with the same input, concatenated, with their adapters folded into ``weight``.

    Attributes
    ----------
    weight : [out, in], without gradient; the layers' outputs are concatenated.
    a, b : [R, in] and [out, R] with ``weight`` = W + b a, with gradient to the adapters: the stacked A and
        the block-diagonal scaled B. None if no layer has an adapter. An extra leading axis holds per-record
        copies with separate gradients (`forward.RecordGradients`).
    """

    weight: torch.Tensor
    a: torch.Tensor | None = None
    b: torch.Tensor | None = None
    sites: tuple[Site, ...] = field(default=(), kw_only=True)

    def __call__(self, x: torch.Tensor) -> torch.Tensor:
        if self.a is None or not torch.is_grad_enabled():
            return linear(x, self.weight)
        y: torch.Tensor = _FoldedLinear.apply(x, self.weight, self.a, self.b)  # type: ignore[no-untyped-call]
        return y


@dataclass(frozen=True)
class UnfoldedProjection(Projection):
    """A projection on the base model's own tensors: ``weight`` is W of its first layer, ``others`` of the rest."""

    others: tuple[torch.Tensor, ...] = ()
    autocast: bool = False

    def __call__(self, x: torch.Tensor) -> torch.Tensor:
        if self.autocast:
            y = multiply(x, (self.weight, *self.others))
        else:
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
    """A snapshot of a model's tensors. Folded weights do not track the adapter, so rebuild it after a change."""

    embedding: torch.Tensor  # [V, hidden]
    layers: tuple[Layer, ...]
    norm: torch.Tensor
    head: Projection
    inverse_frequencies: torch.Tensor  # [D / 2]
    attention_scaling: float  # of the rotary embedding; 1 except for YaRN and Granite
    eps: float
    heads: int
    kv_heads: int
    head_size: int
    context: int | None  # context length in tokens
    packs: bool = True  # whether padding may be dropped
    adapter_parameters: int = 0
    multipliers: Multipliers = field(default_factory=Multipliers)
    observer: Observer | None = None
    autocast: bool = False  # whether long inputs attend in bfloat16; the projections have their own flag
    shared_prefix: SharedPrefix | None = None
    held_prefixes: dict[Hashable, Prefix] | None = None
    prefix_limit: int = 0  # tokens; 0 for none
    known_prefix: int = 0  # the same

    def apply(self, projection: Projection, x: torch.Tensor) -> torch.Tensor:
        """Compute a projection, and show it to the observer."""
        y = projection(x)
        if self.observer and y.requires_grad:
            observe_sites(self.observer, projection.sites, x, y)
        return y

    def project(self, states: torch.Tensor) -> torch.Tensor:
        """Return the logits [..., V] of final states [..., hidden]."""
        return self.apply(self.head, _scale(states, self.multipliers.logits))

    def count_frozen_layers(self) -> int:
        """Return the number of layers below the first adapted one; 0 without an adapter."""
        for index, layer in enumerate(self.layers):
            if any(one.a is not None for one in (layer.qkv, layer.out, layer.gate_up, layer.down)):
                return index
        return 0

    def hash_adapter(self) -> bytes:
        """Return a digest of the adapter's factors in the decoder layers."""
        digest = hashlib.sha256()
        for layer in self.layers:
            for projection in (layer.qkv, layer.out, layer.gate_up, layer.down):
                for factor in (projection.a, projection.b):
                    digest.update(b"none" if factor is None else factor.detach().cpu().numpy().tobytes())
        return digest.digest()

    @property
    def is_wide(self) -> bool:
        """Whether the hidden size is at least `PACKED_FROM`, so that arithmetic and memory dominate the cost."""
        return self.embedding.shape[1] >= PACKED_FROM


class Packing:
    """Selects the R non-padding tokens among the B n new ones, so that only these pass through linear layers.

    Parameters
    ----------
    mask : int64 [B, n], 0 on padding.
    drop : whether padding is left out; if not, R = B n.
    """

    def __init__(self, mask: torch.Tensor, *, drop: bool) -> None:
        self._shape = mask.shape
        indices = mask.reshape(-1).nonzero().squeeze(1) if drop else None
        self._indices = None if indices is None or len(indices) == mask.numel() else indices

    def packed(self, x: torch.Tensor) -> torch.Tensor:
        """Drop the padding: [B, n, C] -> [R, C]."""
        flat = x.reshape(-1, x.shape[-1])
        return flat if self._indices is None else flat.index_select(0, self._indices)

    def padded(self, x: torch.Tensor) -> torch.Tensor:
        """Restore the padding as zeros: [R, C] -> [B, n, C]."""
        if self._indices is not None:
            x = x.new_zeros(self._shape.numel(), x.shape[-1]).index_copy(0, self._indices, x)
        return x.view(*self._shape, x.shape[-1])


def side_by_side(parts: Sequence[tuple[torch.Tensor, Factors | None]], autocast: bool = False) -> Projection:
    """Concatenate layers with the same input, each given as (weight, optional adapter), into one projection.

    Adapters are folded into a copy of the weights, unless both sides of the first weight reach `PACKED_FROM`.
    """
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
    ends = accumulate(map(len, weights))
    sites = tuple(
        Site(adapter.a, adapter.b, slice(end - len(part), end))
        for (part, adapter), end in zip(parts, ends, strict=True)
        if adapter is not None
    )
    if min(weights[0].shape) >= PACKED_FROM:
        return UnfoldedProjection(weights[0], a, b, tuple(weights[1:]), autocast, sites=sites)
    if not adapters:
        return Projection(weights[0] if len(parts) == 1 else torch.cat(weights))
    weight = torch.cat(weights)
    for site, adapter in zip(sites, adapters, strict=True):
        weight[site.columns].addmm_(site.b.detach() * adapter.scale, site.a.detach())
    return Projection(weight, a, b, sites=sites)


def llama_states(
    llama: Llama,
    ids: torch.Tensor,
    mask: torch.Tensor,
    positions: torch.Tensor,
    cache: KeyValues | None,
    *,
    checkpointed: bool = False,
) -> torch.Tensor:
    """Return the final normalized states [B, n, hidden], 0 on padding. See `llama_logits` for the arguments.

    ``checkpointed`` saves only each layer's input, and recomputes the layer in the backward pass. A boolean
    ``mask`` [B, 1, n, n] names the earlier tokens that each token attends to.
    """
    tokens, x = _run_layers(llama, ids, mask, positions, cache, checkpointed)
    return tokens.padded(_apply_rms_norm(x, llama.norm, llama.eps))


def llama_logits(
    llama: Llama,
    ids: torch.Tensor,
    mask: torch.Tensor,
    positions: torch.Tensor,
    cache: KeyValues,
    *,
    last_only: bool,
) -> torch.Tensor:
    """Return next-token logits [B, n, V], or [B, 1, V] with ``last_only``, and append the tokens to ``cache``.

    The logits at padding positions are meaningless.

    Parameters
    ----------
    ids, positions : int64 [B, n].
    mask : int64 [B, L], 0 on padding, over the tokens in the cache and the new ones.
    """
    tokens, x = _run_layers(llama, ids, mask, positions, cache)
    if last_only:
        return llama.project(_apply_rms_norm(tokens.padded(x)[:, -1:], llama.norm, llama.eps))
    return tokens.padded(llama.project(_apply_rms_norm(x, llama.norm, llama.eps)))


def read_tails(llama: Llama, tails: Sequence[Tail]) -> Sequence[torch.Tensor]:
    """Return the final states [n, hidden] of each tail. They share the linear layers, and each attends on its own."""
    ids, attentions = [], []
    for tail in tails:
        own, mask, positions = tail.build_inputs(llama.embedding.device)
        ids.append(own[0])
        attentions.append(_prepare_attention(llama, mask, positions, tail.cache))
    counts = list(map(len, ids))

    def attend_each(qkv: torch.Tensor, layer_index: int) -> torch.Tensor:
        parts = zip(attentions, qkv.split_with_sizes(counts), strict=True)
        return torch.cat([attention(part, layer_index) for attention, part in parts])

    x = _apply_layers(llama, range(len(llama.layers)), _embed(llama, torch.cat(ids)), attend_each)
    return _apply_rms_norm(x, llama.norm, llama.eps).split_with_sizes(counts)


def read_prefix(llama: Llama, ids: torch.Tensor, checkpointed: bool = False) -> Prefix:
    """Read the tokens [1, P] at the start of a row. The frozen layers' result may come from the cache."""
    first = llama.count_frozen_layers()
    mask = torch.ones_like(ids)
    positions = mask.cumsum(dim=1) - 1

    def read_layers(earlier: Prefix, end: int, checkpointed: bool) -> Prefix:
        cache = RecordingKeyValues()
        cache.layers = list(earlier.layers)
        layers = range(len(earlier.layers), end)
        attention = _prepare_attention(llama, mask, positions, cache)
        states = _apply_layers(llama, layers, earlier.states, attention, checkpointed, trims=True)
        return Prefix(states, cache.layers)

    frozen = load_prefix(
        llama.embedding,
        _identify_prefix(llama, ids),
        lambda: read_layers(Prefix(_embed(llama, ids)[0], []), first, False),
    )
    return read_layers(frozen, len(llama.layers), checkpointed)


def _identify_prefix(llama: Llama, ids: torch.Tensor) -> tuple[int, ...]:
    """Return all that the frozen layers' result depends on, besides the base model."""
    return llama.count_frozen_layers(), llama.autocast, *ids[0].tolist()


def _obtain_prefix(llama: Llama, ids: torch.Tensor, checkpointed: bool) -> Prefix:
    """Return the prefix of `ids` [1, P] in all layers, and read only those that no earlier pass has read."""
    if not torch.is_grad_enabled():
        key = (llama.hash_adapter(), *_identify_prefix(llama, ids))
        return load_prefix(llama.embedding, key, partial(read_prefix, llama, ids))
    if (held := llama.held_prefixes) is not None:
        if (key := _identify_prefix(llama, ids)) not in held:
            with torch.no_grad():
                held[key] = _obtain_prefix(llama, ids, checkpointed=False)
        return held[key]
    # The memory plan counts activations in all layers. The frozen ones' share must hold the prefix during other passes.
    has_room = not checkpointed and 2 * llama.count_frozen_layers() >= len(llama.layers)
    if has_room and llama.shared_prefix and (shared := llama.shared_prefix.load(ids)):
        return shared
    return read_prefix(llama, ids, checkpointed)


def _run_layers(
    llama: Llama,
    ids: torch.Tensor,
    mask: torch.Tensor,
    positions: torch.Tensor,
    cache: KeyValues | None,
    checkpointed: bool = False,
) -> tuple[Packing, torch.Tensor]:
    """Run the decoder layers, and return the token packing and the last states [R, hidden].

    ``checkpointed`` saves only each layer's input, and recomputes the layer in the backward pass.
    """
    tokens = _pack_tokens(llama, mask, ids.shape[1])
    layers = range(len(llama.layers))
    length = (
        measure_prefix(mask, ids.shape[1], llama.prefix_limit, llama.known_prefix) if llama.is_wide else 0
    )
    if not (length and llama.count_frozen_layers()):
        x = tokens.packed(_embed(llama, ids))
        attention = _prepare_attention(llama, mask, positions, cache)
        return tokens, _apply_layers(llama, layers, x, attention, checkpointed, trims=ids.shape[1] > 1)
    prefix = _obtain_prefix(llama, ids[:, :length], checkpointed)
    later = mask if mask.dim() == 2 else mask[:, :, length:]
    x = tokens.packed(_embed(llama, ids))[length:]
    attention = _prepare_attention(llama, later, positions[:, length:], PrefixedKeyValues(prefix, cache))
    x = _apply_layers(llama, layers, x, attention, checkpointed, trims=True)
    return tokens, torch.cat([prefix.states, x])


def _pack_tokens(llama: Llama, mask: torch.Tensor, new: int) -> Packing:
    """Return the packing of the `new` last tokens. A tree has no padding."""
    present = mask[:, -new:] if mask.dim() == 2 else mask.new_ones(len(mask), new)
    return Packing(present, drop=llama.packs and llama.is_wide)


def _embed(llama: Llama, ids: torch.Tensor) -> torch.Tensor:
    return _scale(embedding(ids, llama.embedding), llama.multipliers.embedding)


def _prepare_attention(
    llama: Llama, mask: torch.Tensor, positions: torch.Tensor, cache: KeyValues | None
) -> Attention:
    """Return the attention of one pass, which extends the cache."""
    new = positions.shape[1]
    bias = _build_attention_bias(mask, new)
    rotation = _compute_rotary(llama, positions)
    tokens = _pack_tokens(llama, mask, new)
    return lambda qkv, layer_index: tokens.packed(
        _compute_attention(llama, tokens.padded(qkv), rotation, bias, cache, layer_index)
    )


def _apply_layers(
    llama: Llama,
    layers: range,
    x: torch.Tensor,
    attention: Attention,
    checkpointed: bool = False,
    *,
    trims: bool = False,
) -> torch.Tensor:
    """Pass packed states [R, hidden] through these layers. With ``trims``, a large pass trims the heap at each."""

    def apply_layer(x: torch.Tensor, layer_index: int) -> torch.Tensor:
        layer = llama.layers[layer_index]
        qkv = llama.apply(layer.qkv, _apply_rms_norm(x, layer.attention_norm, llama.eps))
        attended = llama.apply(layer.out, attention(qkv, layer_index))
        x = torch.add(x, attended, alpha=llama.multipliers.residual)
        gated = _project_gated(
            llama, layer.down, llama.apply(layer.gate_up, _apply_rms_norm(x, layer.mlp_norm, llama.eps))
        )
        return torch.add(x, gated, alpha=llama.multipliers.residual)

    for layer_index in layers:
        if llama.is_wide and (layer_index == 0 or (trims and len(x) > FEW_TOKENS)):
            trim_heap()
        x = checkpoint_layer(apply_layer, x, layer_index) if checkpointed else apply_layer(x, layer_index)
    return x


def _project_gated(llama: Llama, down: Projection, gate_up: torch.Tensor) -> torch.Tensor:
    """Compute the SwiGLU output down(silu(gate) * up) from the concatenated gate and up activations."""
    if isinstance(down, UnfoldedProjection) and gate_up.requires_grad:
        result: torch.Tensor = _GatedLinear.apply(gate_up, down.weight, down.a, down.b, down.autocast)  # type: ignore[no-untyped-call]
        if llama.observer:
            gate, up = gate_up.detach().chunk(2, dim=-1)
            observe_sites(llama.observer, down.sites, silu(gate).mul_(up), result)
        return result
    gate, up = gate_up.chunk(2, dim=-1)
    return llama.apply(down, silu(gate) * up)


def _scale(x: torch.Tensor, factor: float) -> torch.Tensor:
    return x if factor == 1 else x * factor


def _apply_rms_norm(x: torch.Tensor, weight: torch.Tensor, eps: float) -> torch.Tensor:
    return torch.rms_norm(x, weight.shape, weight, eps)


def _compute_rotary(llama: Llama, positions: torch.Tensor) -> tuple[torch.Tensor, torch.Tensor]:
    """Return the rotary (cos, sin) [B, n, 1, D], with the sine's first half negated for `_apply_rotary`."""
    angles = positions[:, :, None, None].float() * llama.inverse_frequencies
    cos = angles.cos() * llama.attention_scaling
    sin = angles.sin() * llama.attention_scaling
    return torch.cat([cos, cos], dim=-1), torch.cat([-sin, sin], dim=-1)


def _apply_rotary(x: torch.Tensor, rotation: tuple[torch.Tensor, torch.Tensor]) -> torch.Tensor:
    """Rotate coordinates i and i + D/2 of each head by their position's angle."""
    cos, sin = rotation
    return torch.addcmul(x * cos, x.roll(x.shape[-1] // 2, dims=-1), sin)


def _build_attention_bias(mask: torch.Tensor, new: int) -> torch.Tensor:
    """Return the additive attention mask [B, 1, 1, n, L].

    Masked scores get the lowest float instead of -inf, because padding attends to nothing.
    """
    visible = mask.bool()[:, None, None, None, :] if mask.dim() == 2 else mask[:, None]
    if new > 1:
        length = mask.shape[-1]
        causal = torch.ones(new, length, dtype=torch.bool, device=mask.device).tril(length - new)
        visible = visible & causal
    lowest = torch.finfo(torch.float32).min
    return torch.zeros(visible.shape, device=mask.device).masked_fill(~visible, lowest)


def _compute_attention(
    llama: Llama,
    qkv: torch.Tensor,
    rotation: tuple[torch.Tensor, torch.Tensor],
    bias: torch.Tensor,
    cache: KeyValues | None,
    layer_index: int,
) -> torch.Tensor:
    """Compute attention, [B, n, (H + 2 K) D] -> [B, n, H D]. Heads that share keys act as extra queries."""
    rows, new, _ = qkv.shape
    heads = llama.heads
    kv_heads = llama.kv_heads
    size = llama.head_size
    positional, values = qkv.view(rows, new, -1, size).split_with_sizes([heads + kv_heads, kv_heads], dim=2)
    rotated_queries, keys = (
        _apply_rotary(positional, rotation).transpose(1, 2).split_with_sizes([heads, kv_heads], dim=1)
    )
    queries, values = (
        rotated_queries.reshape(rows, kv_heads, -1, size),
        values.transpose(1, 2),
    )  # [B, K, H / K n, D]
    if llama.is_wide:
        values = values.contiguous()  # a view would keep all of qkv until the backward pass
    if cache is not None:
        keys, values = cache.append(layer_index, keys, values)
    is_shared = isinstance(cache, ForkingKeyValues) and cache.prefers_sharing(queries)
    if isinstance(cache, ForkingKeyValues) and not is_shared:
        keys, values = cache.expand(layer_index)
    if isinstance(cache, ForkingKeyValues) and is_shared:
        mixed = cache.attend(layer_index, queries, bias)
    elif llama.is_wide and new == 1:
        mixed = scaled_dot_product_attention(queries, keys, values, bias[:, 0])
    elif llama.is_wide and new <= FEW_TOKENS and not torch.is_grad_enabled():
        grouped = bias[:, 0].repeat(1, 1, heads // kv_heads, 1)
        mixed = scaled_dot_product_attention(queries, keys, values, grouped)
    elif llama.is_wide:
        mixed = _attend_in_blocks(rotated_queries, keys, values, bias[:, 0], llama)
    else:
        scores = torch.matmul(queries, keys.transpose(2, 3)).view(rows, kv_heads, -1, new, keys.shape[2])
        weights = torch.add(bias, scores, alpha=size**-0.5).softmax(dim=-1)
        mixed = torch.matmul(weights.view(rows, kv_heads, -1, keys.shape[2]), values)
    return mixed.reshape(rows, heads, new, size).transpose(1, 2).reshape(rows, new, heads * size)


def _attend_in_blocks(
    queries: torch.Tensor, keys: torch.Tensor, values: torch.Tensor, bias: torch.Tensor, llama: Llama
) -> torch.Tensor:
    """Return the fused attention [B, H, n, D] under a causal bias [B, 1, n, L]."""
    new = queries.shape[2]
    compute = attend if llama.autocast else partial(scaled_dot_product_attention, enable_gqa=True)
    block = QUERY_BLOCK if llama.autocast else SHORT_BLOCK  # short blocks skip more masked keys
    if new <= block:
        return compute(queries, keys, values, bias)
    blocks = []
    for start in range(0, new, block):
        own = slice(start, start + block)
        seen = slice(keys.shape[2] - new + own.stop)
        inputs = queries[:, :, own], keys[:, :, seen], values[:, :, seen], bias[:, :, own, seen]
        blocks.append(compute(*inputs))
    return torch.cat(blocks, dim=2)


class _FoldedLinear(torch.autograd.Function):
    """y = x W'^T where W' = W + b a: gradients to x, a and b, none to W."""

    @staticmethod
    def forward(
        ctx: Any, x: torch.Tensor, weight: torch.Tensor, a: torch.Tensor, b: torch.Tensor
    ) -> torch.Tensor:
        """Return x weight^T. `weight` already includes b a; the factors are passed only to receive gradients."""
        ctx.save_for_backward(x, weight, a, b)
        return linear(x, weight)

    @staticmethod
    def backward(ctx: Any, dy: torch.Tensor) -> tuple[torch.Tensor | None, ...]:  # type: ignore[override]
        """Return the gradients (dx, None, da, db). Factors with a leading record axis get one gradient per record."""
        x, weight, a, b = ctx.saved_tensors
        x_needs, _, a_needs, b_needs = ctx.needs_input_grad
        dx = dy @ weight if x_needs else None
        records = a.shape[:-2]
        x = x.reshape(*records, -1, x.shape[-1])
        dy = dy.reshape(*records, -1, dy.shape[-1])
        da = (dy @ b).mT @ x if a_needs else None
        db = dy.mT @ (x @ a.mT) if b_needs else None
        return dx, None, da, db


class _GatedLinear(torch.autograd.Function):
    """y = (silu(gate) up) (W + b a)^T. Recomputing the elementwise part halves the MLP's saved activations."""

    @staticmethod
    def forward(
        ctx: Any,
        gate_up: torch.Tensor,
        weight: torch.Tensor,
        a: torch.Tensor | None,
        b: torch.Tensor | None,
        autocast: bool = False,
    ) -> torch.Tensor:
        """Project silu(gate) * up, the two halves of `gate_up`'s last axis. `a` and `b` are None without an adapter."""
        ctx.save_for_backward(gate_up, weight, a, b)
        ctx.autocast = autocast
        gate, up = gate_up.chunk(2, dim=-1)
        return UnfoldedProjection(weight, a, b, autocast=autocast)(silu(gate).mul_(up))

    @staticmethod
    def backward(ctx: Any, dy: torch.Tensor) -> tuple[torch.Tensor | None, ...]:  # type: ignore[override]
        """Return the gradients (d gate_up, None, da, db, None); da and db are None without an adapter."""
        gate_up, weight, a, b = ctx.saved_tensors
        gate, up = gate_up.chunk(2, dim=-1)
        activated = silu(gate)
        dx = multiply_back(dy, [weight]) if ctx.autocast else dy @ weight
        da = None
        db = None
        if a is not None:
            x, dy = (one.reshape(*a.shape[:-2], -1, one.shape[-1]) for one in (activated * up, dy))
            low_rank = dy @ b
            dx += (low_rank @ a).view_as(dx)
            da = low_rank.mT @ x
            db = dy.mT @ (x @ a.mT)
        d_up = activated.mul_(dx)
        return torch.cat([torch.ops.aten.silu_backward(dx.mul_(up), gate), d_up], dim=-1), None, da, db, None
