"""Forward passes of transformers' modules, with or without peft's adapters: their own, and the plain one where it knows
the model.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import torch
from peft import PeftModel
from peft.tuners.lora import Linear as LoraLinear
from transformers import DynamicCache, DynamicLayer, LlamaForCausalLM

from symphony_fl.learning.model.core_adapter import CoredB
from symphony_fl.learning.model.forward import Cache, Forward, LlamaForward
from symphony_fl.learning.model.llama_forward import Factors, Llama
from symphony_fl.learning.model.llama_weights import LlamaWeights

_ADAPTER = "default"
# Their frequencies are the same for every input; "dynamic" and "longrope" change them with its length.
_ROPE_TYPES = ("default", "linear", "llama3", "yarn")


class ModuleForward:
    """The model's own modules."""

    def __init__(self, model: torch.nn.Module) -> None:
        self._model = model
        self.device = next(model.parameters()).device
        self.context = context_of(model)
        self.allows_gaps = _allows_gaps(model)

    def new_cache(self) -> DynamicCache:
        return DynamicCache(config=self._model.config)

    def logits(
        self,
        ids: torch.Tensor,
        mask: torch.Tensor,
        positions: torch.Tensor,
        cache: Cache,
        *,
        last_only: bool,
    ) -> torch.Tensor:
        found: torch.Tensor = self._model(
            input_ids=ids,
            attention_mask=mask,
            position_ids=positions,
            past_key_values=cache,
            use_cache=True,
            logits_to_keep=1 if last_only else 0,
        ).logits
        return found.float()

    def states(
        self, ids: torch.Tensor, mask: torch.Tensor, positions: torch.Tensor, cache: Cache
    ) -> torch.Tensor:
        found: torch.Tensor = self._model(
            input_ids=ids,
            attention_mask=mask,
            position_ids=positions,
            past_key_values=cache,
            use_cache=True,
            logits_to_keep=1,
            output_hidden_states=True,
        ).hidden_states[-1]
        return found.float()


def _allows_gaps(model: Any) -> bool:
    """Return whether every layer is full attention with rotary positions; windows and recurrences count padding."""
    config = model.config.get_text_config()
    is_rotary = bool(getattr(config, "rope_parameters", None)) and not getattr(config, "alibi", False)
    return is_rotary and all(
        type(layer) is DynamicLayer for layer in DynamicCache(config=model.config).layers
    )


def context_of(model: Any) -> int | None:
    """How many tokens a model was made for; None where positions are not bounded (Bloom)."""
    config = model.config.get_text_config()
    found = (
        getattr(config, name, None) for name in ("max_position_embeddings", "max_seq_len")
    )  # MPT's is the other
    return next((int(length) for length in found if length), None)


def forward_of_modules(model: torch.nn.Module) -> Forward:
    """The forward pass of a model with the adapter that is in it now."""
    return LlamaForward(llama_of(model)) if reason_for_modules(model) is None else ModuleForward(model)


def reason_for_modules(model: torch.nn.Module) -> str | None:
    """Why the plain forward pass cannot stand in for this model's modules; None where it can."""
    inner = _without_peft(model)
    if type(inner) is not LlamaForCausalLM:
        return f"{type(inner).__name__} is not LlamaForCausalLM"
    config = inner.config
    rope = inner.model.rotary_emb.rope_type
    if rope not in _ROPE_TYPES:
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
    return _unknown_layer(inner)


def _unknown_layer(model: LlamaForCausalLM) -> str | None:
    if type(model.model.embed_tokens) is not torch.nn.Embedding:
        return f"embed_tokens is {type(model.model.embed_tokens).__name__}"
    for layer in (*_linear_layers(model), model.lm_head):
        plain = layer
        if type(layer) is LoraLinear:
            plain = layer.get_base_layer()
            reason = _unknown_adapter(layer)
            if reason is not None:
                return reason
        if type(plain) is not torch.nn.Linear:
            return f"a linear layer is {type(plain).__name__}"
        if plain.bias is not None:
            return "a linear layer has a bias"
    return None


def _unknown_adapter(layer: LoraLinear) -> str | None:
    if layer.merged or list(layer.lora_A) != [_ADAPTER] or layer.active_adapters != [_ADAPTER]:
        return f"adapters {list(layer.lora_A)}, active {layer.active_adapters}, merged {layer.merged}"
    if not isinstance(layer.lora_dropout[_ADAPTER], torch.nn.Identity):
        return "dropout in the adapter"
    if layer.lora_variant:
        return f"a variant of LoRA: {type(layer.lora_variant[_ADAPTER]).__name__}"
    a, b = layer.lora_A[_ADAPTER], layer.lora_B[_ADAPTER]
    if type(a) is not torch.nn.Linear or type(b) not in (torch.nn.Linear, CoredB) or b.bias is not None:
        return f"an adapter of {type(a).__name__} and {type(b).__name__}"
    return None


def _linear_layers(model: LlamaForCausalLM) -> Sequence[Any]:
    return [
        layer
        for block in model.model.layers
        for part in (block.self_attn, block.mlp)
        for name, layer in part.named_children()
        if name.endswith("_proj")
    ]


def _without_peft(model: torch.nn.Module) -> Any:
    return model.get_base_model() if isinstance(model, PeftModel) else model


def llama_of(model: torch.nn.Module) -> Llama:
    """The tensors of a model that the plain forward pass knows (`reason_for_modules`), adapters folded in."""
    inner = _without_peft(model)
    config = inner.config
    adapters = {
        name: factors
        for name, layer in inner.named_modules()
        if isinstance(layer, LoraLinear) and (factors := _factors(layer)) is not None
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
    return weights.with_adapters(adapters)


def _factors(layer: LoraLinear) -> Factors | None:
    if layer.merged:
        raise RuntimeError("an adapter is merged into the weights; it would be added twice")
    if layer.disable_adapters:
        return None
    return Factors(layer.lora_A[_ADAPTER].weight, layer.lora_B[_ADAPTER].weight, layer.scaling[_ADAPTER])
