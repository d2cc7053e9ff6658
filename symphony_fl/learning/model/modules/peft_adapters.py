"""Adapters in transformers' modules, attached with peft."""

from __future__ import annotations

import copy
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import torch
from transformers import PreTrainedModel
from transformers.pytorch_utils import Conv1D

from symphony_fl.learning.model.core_adapter import CoredB, CoredExperts, check_core
from symphony_fl.learning.model.layer_adapters import AdapterSettings, LayerAdapter
from symphony_fl.learning.model.layer_names import find_layer, list_layer_numbers
from symphony_fl.learning.model.model_check import CORED_KINDS, ModelError
from symphony_fl.learning.model.modules.lean_peft import (
    LoraConfig,
    LoraLayer,
    ParamWrapper,
    PeftModel,
    dequantize_module_weight,
    get_peft_model,
)
from symphony_fl.learning.model.modules.target_layers import adaptable, beside_text, check_targets, unfit

_ADAPTER = "default"


def attach(model: PreTrainedModel, settings: AdapterSettings) -> PeftModel:
    """Attach an uninitialized adapter to a model's target layers.

    Raises
    ------
    ModelError
        The targets or the rank do not fit the model.
    """
    targets = settings.targets
    linear = adaptable(model)
    frozen = list_layer_numbers(linear)[: -settings.layers]
    lower = [name for name in linear if find_layer(name) in frozen]
    config = LoraConfig(
        r=settings.rank,
        lora_alpha=settings.alpha,  # type: ignore[arg-type]  # a float works and is needed
        target_modules=targets if isinstance(targets, str) else list(targets),
        exclude_modules=beside_text(model) + lower or None,
        lora_dropout=settings.dropout,
        fan_in_fan_out=has_transposed_layers(model),
        bias="none",
        task_type="CAUSAL_LM",
    )
    bare = share_weights(model)  # peft changes the model that it is given
    try:
        peft_model = get_peft_model(model, config, autocast_adapter_dtype=True)
    except ValueError as error:
        raise unfit(bare, (targets,) if isinstance(targets, str) else targets) from error
    layers = _get_lora_layers(peft_model)
    if any(find_layer(name) in frozen for name in layers):
        raise ModelError(
            f"adapter.layers = {settings.layers}: must be 0, because PEFT adapts this model's experts in all layers"
        )
    named = [name for name, layer in layers.items() if not isinstance(layer, ParamWrapper)]
    check_targets(bare, targets, named)
    if settings.kind in CORED_KINDS:
        for name, layer in layers.items():
            _install_core(name, layer, settings)
    return peft_model


def _install_core(name: str, layer: LoraLayer, settings: AdapterSettings) -> None:
    """Replace a layer's B by a core, and widen its A to the core's inputs. Raises ModelError."""
    a = layer.lora_A[_ADAPTER]
    b = layer.lora_B[_ADAPTER]
    device = b.weight.device
    experts = layer.num_experts if isinstance(layer, ParamWrapper) else 1
    rank = a.out_features // experts
    width = settings.width if settings.kind == "cores" else rank
    check_core(name, b.out_features, a.in_features, rank, width)
    if experts > 1 and settings.kind == "cores":
        raise ModelError("adapter.kind = 'cores': cannot calibrate a mixture's experts; use 'lora_sb'")
    if experts > 1:
        layer.lora_B[_ADAPTER] = CoredExperts(b.out_features, rank, device, experts)
        return
    layer.lora_B[_ADAPTER] = CoredB(b.out_features, rank, device, width)
    if width > rank:
        layer.lora_A[_ADAPTER] = torch.nn.Linear(a.in_features, width, bias=False, device=device)


def install(model: PeftModel, adapters: Mapping[str, LayerAdapter]) -> None:
    """Replace peft's factors with these modules, so that both forward passes share one adapter."""
    layers = _get_lora_layers(model)
    for name, adapter in adapters.items():
        layers[name].lora_A[_ADAPTER] = adapter.a
        layers[name].lora_B[_ADAPTER] = adapter.b


def get_layer_adapters(model: PeftModel) -> dict[str, LayerAdapter]:
    """Return the factors of each adapted layer, by its name."""
    return {
        name: LayerAdapter(layer.lora_A[_ADAPTER], layer.lora_B[_ADAPTER])
        for name, layer in _get_lora_layers(model).items()
    }


def adapted_weights(model: PeftModel) -> Iterator[tuple[torch.Tensor, LayerAdapter]]:
    """Iterate over each adapted layer's dequantized weight, [out, in] or [E, out, in], with its adapter."""
    return zip(
        map(_get_weight, _get_lora_layers(model).values()), get_layer_adapters(model).values(), strict=True
    )


def _get_weight(layer: LoraLayer) -> torch.Tensor:
    """Return a layer's dequantized base weight as [out, in], or as [E, out, in] for experts."""
    base = layer.get_base_layer()
    weight: torch.Tensor
    if isinstance(layer, ParamWrapper):
        weight = layer.get_param()
        return (
            weight.transpose(1, 2) if weight.ndim == 3 and getattr(base, "is_transposed", False) else weight
        )
    weight = dequantize_module_weight(base)
    return weight.T if isinstance(base, Conv1D) else weight  # GPT-2 stores weights as [in, out]


def adapter_parameters(model: PeftModel) -> list[tuple[str, torch.nn.Parameter]]:
    """Return the adapter's parameters, sorted by peft's saved names."""
    parameters = [(name, parameter) for name, parameter in model.named_parameters() if ".lora_" in name]
    return sorted((name.replace(f".{_ADAPTER}.", "."), parameter) for name, parameter in parameters)


@contextmanager
def adapter_off(model: PeftModel) -> Iterator[None]:
    """Disable the adapter inside the context, and refreeze the factors that peft unfreezes on exit."""
    frozen = [p for p in model.parameters() if not p.requires_grad]
    try:
        with model.disable_adapter():
            yield
    finally:
        for parameter in frozen:
            parameter.requires_grad_(False)


def share_weights[Module: torch.nn.Module](model: Module) -> Module:
    """Copy a module tree while sharing its parameters and buffers.

    Changes to the copy's modules, configuration or adapters do not affect the original.
    """
    memo: dict[int, Any] = {id(tensor): tensor for tensor in (*model.parameters(), *model.buffers())}
    for module in model.modules():
        state = getattr(module, "quant_state", None)  # 4-bit layers: the scales
        if state is not None:
            memo[id(state)] = state
    return copy.deepcopy(model, memo)


def _get_lora_layers(model: PeftModel) -> dict[str, LoraLayer]:
    inner = model.get_base_model()
    return {name: module for name, module in inner.named_modules() if isinstance(module, LoraLayer)}


def has_transposed_layers(model: torch.nn.Module) -> bool:
    """Return whether any layer stores its weight as [in, out], which PEFT calls `fan_in_fan_out`."""
    return any(isinstance(module, Conv1D) for module in model.modules())
