"""The forward pass of transformers' modules, with or without peft, and their conversion to the plain one."""

from __future__ import annotations

import inspect
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from typing import Any

import torch
from peft import PeftModel
from peft.tuners.lora import Linear as LoraLinear
from transformers import DynamicCache, DynamicLayer, GradientCheckpointingLayer, LlamaForCausalLM

from symphony_fl.learning.model.core_adapter import CoredB
from symphony_fl.learning.model.forward import BudgetedForward, Cache, Forward, LlamaForward
from symphony_fl.learning.model.heap import checkpoint_layer, trim_heap
from symphony_fl.learning.model.llama_forward import Factors, Llama, Multipliers
from symphony_fl.learning.model.llama_weights import LlamaWeights
from symphony_fl.learning.model.memory_budget import (
    PLAIN_ROPE_TYPES,
    MemoryBudgetError,
    ModelShape,
    has_only_attention,
)
from symphony_fl.learning.model.model_metadata import read_context_length
from symphony_fl.learning.model.modules.caches import OpaqueCache, can_fork_cache, create_cache
from symphony_fl.learning.model.packed_linear import apply_linear, use_packed_weights

_ADAPTER = "default"


def list_layers(model: torch.nn.Module) -> list[torch.nn.Module]:
    """Return the layers whose activations can be recomputed."""
    return [module for module in model.modules() if isinstance(module, GradientCheckpointingLayer)]


class ModuleForward(BudgetedForward):
    """A forward pass through the model's own modules."""

    def __init__(self, model: torch.nn.Module) -> None:
        self._model: Any = model
        self._head = _unwrap_peft(model).get_output_embeddings()
        self._head_dtype = torch.float32
        self._cache_name = name_cache_argument(model)
        self._transforms_logits = False  # by scaling or soft-capping; detected in `states`
        self._layers = list_layers(model)
        self.device = next(model.parameters()).device
        self.context = context_of(model)
        self.forks_cache = can_fork_cache(_unwrap_peft(model))
        self.allows_gaps = self.forks_cache and _allows_gaps(model)
        self.reads_trees = self.allows_gaps and _takes_pair_mask(model)
        self.trains_head = any(parameter.requires_grad for parameter in self._head.parameters())

    def compute_shape(self) -> ModelShape:
        inner = _unwrap_peft(self._model)
        adapter = sum(one.numel() for name, one in inner.named_parameters() if ".lora_" in name)
        unquantized = sum(one.numel() for one in inner.parameters() if not hasattr(one, "quant_state"))
        return ModelShape.from_config(
            inner.config.to_dict(),
            parameters=inner.num_parameters() - adapter,
            unquantized_parameters=unquantized - adapter,
            dtype=str(inner.dtype).removeprefix("torch."),
            quantization="nf4" if getattr(inner, "is_loaded_in_4bit", False) else "none",
            adapter_parameters=adapter,
            device=str(self.device),
            fused_attention=inner.config._attn_implementation != "eager",  # noqa: SLF001
            adapter_dropout=any(
                getattr(config, "lora_dropout", 0) for config in getattr(inner, "peft_config", {}).values()
            ),
        )

    def new_cache(self) -> Cache:
        """Create an empty key-value cache, or an `OpaqueCache` if the rows of the model's cache cannot be copied."""
        return create_cache(self._model) if self.forks_cache else OpaqueCache()

    def crop_cache(self, cache: Any, length: int) -> None:
        for layer in cache.layers:
            layer.keep_start(length)

    def logits(
        self,
        ids: torch.Tensor,
        mask: torch.Tensor,
        positions: torch.Tensor,
        cache: Cache,
        *,
        last_only: bool,
    ) -> torch.Tensor:
        count = 1 if last_only else ids.shape[1]
        return self._run(ids, mask, positions, cache, count)[:, -count:].float()

    def states(
        self, ids: torch.Tensor, mask: torch.Tensor, positions: torch.Tensor, cache: Cache | None
    ) -> torch.Tensor:
        """Return the output layer's inputs at ``ids``, float32 [B, n, hidden], captured with a hook.

        Also detect whether the model scales or caps its logits, which `project` relies on.
        """
        captured = []

        def capture_input(_: Any, inputs: tuple[torch.Tensor]) -> torch.Tensor:
            """Record the output layer's input, and pass on only its last position to avoid computing all logits."""
            captured.append(inputs[0])
            return inputs[0][:, -1:].detach()

        with (
            self._head.register_forward_pre_hook(capture_input),
            self._head.register_forward_hook(lambda _, inputs, output: captured.append(output.clone())),
        ):
            logits = self._run(ids, mask, positions, cache, 0)
        states, raw_logits = captured
        self._head_dtype = states.dtype
        # All-zero logits, as of padding, would hide a transformation.
        self._transforms_logits |= not (torch.equal(logits.float(), raw_logits.float()) and raw_logits.any())
        return states[:, -ids.shape[1] :].float()

    def read_rows(
        self, ids: torch.Tensor, mask: torch.Tensor, positions: torch.Tensor, *, checkpointed: bool
    ) -> torch.Tensor:
        """Return the `states` of whole rows, without a cache. ``checkpointed`` saves only each layer's input.

        Raises MemoryBudgetError if ``checkpointed`` is set and the model has no layers that can be checkpointed.
        """
        if not checkpointed:
            return self.states(ids, mask, positions, None)
        # Transformers' own switch needs training mode, which would enable the base model's dropout.
        if not self._layers:
            raise MemoryBudgetError(
                f"limits.memory: a sequence of {ids.shape[1]:,} tokens needs gradient checkpointing, which "
                f"{self._model.config.model_type} does not support. Raise limits.memory or shorten the sequences"
            )
        with replace_forwards({one: partial(checkpoint_layer, one.forward) for one in self._layers}):
            return self.states(ids, mask, positions, None)

    def project(self, states: torch.Tensor) -> torch.Tensor:
        """Return float32 logits [..., V] of states [..., hidden], with the model's own scaling or capping, if any.

        Call `states` first, because it detects that transformation and the output layer's dtype.
        """
        inputs = states.reshape(1, -1, states.shape[-1]).to(self._head_dtype)
        if self._transforms_logits:
            # Run the model on one token, and give its output layer the states instead.
            zero = torch.zeros(1, 1, dtype=torch.int64, device=self.device)
            with self._head.register_forward_pre_hook(lambda *_: inputs):
                logits = self._run(zero, zero + 1, zero, None, 0)
        else:
            logits = self._head(inputs)
        return logits.float().view(*states.shape[:-1], -1)

    @contextmanager
    def pack_weights(self) -> Iterator[None]:
        """Run the base model's plain linear layers with packed float16 weights in this context, without gradients."""
        forwards = {
            module: partial(apply_linear, weight=module.weight, bias=module.bias)
            for name, module in self._model.named_modules()
            if type(module) is torch.nn.Linear and ".lora_" not in name and "forward" not in vars(module)
        }
        with replace_forwards(forwards), use_packed_weights():
            yield

    def _run(
        self, ids: torch.Tensor, mask: torch.Tensor, positions: torch.Tensor, cache: Cache | None, keep: int
    ) -> torch.Tensor:
        """Return the logits of the last ``keep`` tokens, or with 0 of all."""
        native = cache
        use_cache = cache is not None
        if isinstance(cache, OpaqueCache):
            ids, positions = cache.extend(ids, positions)
            native, use_cache = cache.native, not torch.is_grad_enabled()  # recurrent states change in place
        with ExitStack() as hooks:
            for layer in self._layers if ids.shape[1] > 1 else self._layers[:1]:
                hooks.enter_context(layer.register_forward_pre_hook(lambda *_: trim_heap()))
            hooks.enter_context(self._head.register_forward_pre_hook(_reset_strides))
            output = self._model(
                input_ids=ids,
                attention_mask=mask,
                position_ids=positions,
                use_cache=use_cache,
                logits_to_keep=keep,
                **{self._cache_name: native},
            )
        if isinstance(cache, OpaqueCache) and use_cache:
            cache.keep(output.get(self._cache_name))
        logits: torch.Tensor = output.logits
        return logits


def _reset_strides(_: Any, inputs: tuple[torch.Tensor]) -> torch.Tensor:
    """Copy a layer's input. For a slice's strides, even of one row, PyTorch would copy a 16-bit weight per row."""
    return inputs[0].clone(memory_format=torch.contiguous_format)


@contextmanager
def replace_forwards(forwards: Mapping[Any, Callable[..., Any]]) -> Iterator[None]:
    """Replace the ``forward`` methods of modules inside the context."""
    previous = {module: vars(module)["forward"] for module in forwards if "forward" in vars(module)}
    for module, forward in forwards.items():
        module.forward = forward
    try:
        yield
    finally:
        for module in forwards:
            del module.forward
        for module, forward in previous.items():
            module.forward = forward


def _allows_gaps(model: Any) -> bool:
    """Return whether every layer is full attention with rotary positions; windows and recurrences count padding."""
    config = model.config.get_text_config()
    is_rotary = bool(getattr(config, "rope_parameters", None)) and not getattr(config, "alibi", False)
    return is_rotary and all(
        type(layer) is DynamicLayer for layer in DynamicCache(config=model.config).layers
    )


def _takes_pair_mask(model: Any) -> bool:
    """Return whether attention goes through Transformers' common interface, which accepts a prepared mask."""
    inner = _unwrap_peft(model)
    is_text_only = inner.config.get_text_config() is inner.config
    is_sdpa = inner.config._attn_implementation == "sdpa"  # noqa: SLF001
    return bool(is_text_only and is_sdpa and inner.is_backend_compatible())


def context_of(model: Any) -> int | None:
    """Return a model's context length, or None if its positions are unbounded (Bloom)."""
    return read_context_length(model.config)


def forward_of_modules(model: torch.nn.Module) -> Forward:
    """Return a model's forward pass with its current adapter, using the plain one if possible."""
    return LlamaForward(llama_of(model)) if reason_for_modules(model) is None else ModuleForward(model)


def reason_for_modules(model: torch.nn.Module) -> str | None:
    """Return the reason why the plain forward pass cannot replace a model's modules, or None if it can."""
    inner = _unwrap_peft(model)
    if type(inner) is not LlamaForCausalLM and not _is_dense_granite(inner):
        return f"{type(inner).__name__} is not LlamaForCausalLM"
    config = inner.config
    rope = inner.model.rotary_emb.rope_type
    if rope not in PLAIN_ROPE_TYPES:
        return f"rotary embedding of type {rope}"
    if config.hidden_act != "silu":
        return f"activation {config.hidden_act}"
    if config.attention_dropout:
        return f"attention dropout {config.attention_dropout}"
    if any(getattr(module, "gradient_checkpointing", False) for module in inner.modules()):
        return "gradient checkpointing"
    for name, tensor in inner.named_parameters():
        if tensor.dtype != torch.float32 or tensor.device.type != "cpu":
            return f"{name} is {tensor.dtype} on {tensor.device}"
        if tensor.requires_grad and ".lora_" not in name and torch.is_grad_enabled():
            return f"{name} is trained"
    for name, module in inner.named_modules():
        if module._forward_hooks or module._forward_pre_hooks or "forward" in vars(module):  # noqa: SLF001
            return f"{name or 'the model'} has hooks"
    return _find_unsupported_layer(inner)


def _is_dense_granite(model: Any) -> bool:
    """Return whether a model is a Granite 4 whose layers are a Llama's: rotary attention, and no experts."""
    if type(model).__name__ != "GraniteMoeHybridForCausalLM":
        return False
    config = model.config
    is_rotary = config.position_embedding_type == "rope"
    return is_rotary and has_only_attention(config.layer_types) and not config.num_local_experts


def _find_unsupported_layer(model: LlamaForCausalLM) -> str | None:
    """Describe the first embedding, linear layer or adapter that the plain forward pass cannot run, or return None."""
    if type(model.model.embed_tokens) is not torch.nn.Embedding:
        return f"embed_tokens is {type(model.model.embed_tokens).__name__}"
    for layer in (*_list_linear_layers(model), model.lm_head):
        plain = layer
        if type(layer) is LoraLinear:
            plain = layer.get_base_layer()
            reason = _find_unsupported_adapter(layer)
            if reason is not None:
                return reason
        if type(plain) is not torch.nn.Linear:
            return f"a linear layer is {type(plain).__name__}"
        if plain.bias is not None:
            return "a linear layer has a bias"
    return None


def _find_unsupported_adapter(layer: LoraLinear) -> str | None:
    """Return why the plain forward pass cannot run a layer's adapter, or None if it can."""
    if layer.merged or list(layer.lora_A) != [_ADAPTER] or layer.active_adapters != [_ADAPTER]:
        return f"adapters {list(layer.lora_A)}, active {layer.active_adapters}, merged {layer.merged}"
    if not isinstance(layer.lora_dropout[_ADAPTER], torch.nn.Identity):
        return "dropout in the adapter"
    if layer.lora_variant:
        return f"a variant of LoRA: {type(layer.lora_variant[_ADAPTER]).__name__}"
    a = layer.lora_A[_ADAPTER]
    b = layer.lora_B[_ADAPTER]
    if type(a) is not torch.nn.Linear or type(b) not in (torch.nn.Linear, CoredB) or b.bias is not None:
        return f"an adapter of {type(a).__name__} and {type(b).__name__}"
    return None


def _list_linear_layers(model: LlamaForCausalLM) -> Sequence[Any]:
    """Return the attention and MLP projections of all decoder layers, without the output layer."""
    return [
        layer
        for block in model.model.layers
        for part in block.children()
        for name, layer in part.named_children()
        if name.endswith(("_proj", "_linear"))
    ]


def name_cache_argument(model: torch.nn.Module) -> str:
    """Return the keyword of a model's cache, which depends on its family and on the version of transformers."""
    arguments = inspect.signature(_unwrap_peft(model).forward).parameters
    return next((name for name in ("cache", "cache_params") if name in arguments), "past_key_values")


def _unwrap_peft(model: torch.nn.Module) -> Any:
    """Return the transformers model inside a peft wrapper, with its adapter layers, or else `model` itself."""
    return model.get_base_model() if isinstance(model, PeftModel) else model


def llama_of(model: torch.nn.Module, *, autocast: bool = False) -> Llama:
    """Convert a supported model (see `reason_for_modules`) to a `Llama` with folded adapters."""
    inner = _unwrap_peft(model)
    config = inner.config
    adapters = {
        name: factors
        for name, layer in inner.named_modules()
        if isinstance(layer, LoraLinear) and (factors := _get_factors(layer)) is not None
    }
    weights = LlamaWeights(
        tensors={
            name.replace(".base_layer.", "."): parameter
            for name, parameter in inner.named_parameters(remove_duplicate=False)
        },
        layers=config.num_hidden_layers,
        inverse_frequencies=inner.model.rotary_emb.inv_freq,
        attention_scaling=inner.model.rotary_emb.attention_scaling,
        eps=config.rms_norm_eps,
        heads=config.num_attention_heads,
        kv_heads=config.num_key_value_heads,
        head_size=inner.model.layers[0].self_attn.head_dim,
        context=context_of(inner),
    )
    if _is_dense_granite(inner):
        # The rotary factor applies to queries and keys alike, and so replaces the usual scale of their product.
        rotary_factor = math.sqrt(config.attention_multiplier * math.sqrt(weights.head_size))
        weights = replace(
            weights,
            attention_scaling=weights.attention_scaling * rotary_factor,
            multipliers=Multipliers(
                config.embedding_multiplier, config.residual_multiplier, 1 / config.logits_scaling
            ),
            mlp=("shared_mlp.input_linear", "shared_mlp.output_linear"),
        )
    return weights.with_adapters(adapters, autocast=autocast)


def _get_factors(layer: LoraLinear) -> Factors | None:
    """Return a layer's LoRA factors, or None if its adapter is disabled. Raises RuntimeError if it is merged."""
    if layer.merged:
        raise RuntimeError("an adapter is merged into the weights; it would be added twice")
    if layer.disable_adapters:
        return None
    return Factors(layer.lora_A[_ADAPTER].weight, layer.lora_B[_ADAPTER].weight, layer.scaling[_ADAPTER])
