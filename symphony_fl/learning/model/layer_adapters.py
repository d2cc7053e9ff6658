"""Per-layer adapter modules, equivalent to peft's but built without peft or transformers.

When transformers' modules are needed, `peft_adapters.py` installs these same modules in peft's layers.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

import torch
from safetensors.torch import save_file

from symphony_fl.learning.model.core_adapter import CoredB, check_core
from symphony_fl.learning.model.layer_names import find_layer, list_layer_numbers
from symphony_fl.learning.model.llama_forward import Factors
from symphony_fl.learning.model.llama_weights import LlamaWeights
from symphony_fl.learning.model.model_check import ALL_LINEAR, CORE_ASPECT, CORED_KINDS
from symphony_fl.learning.model.model_metadata import PROJECTIONS

_PREFIX = "base_model.model."  # prefix of peft's saved parameter names


@dataclass(frozen=True)
class AdapterSettings:
    """An adapter's kind, size and target layers, with ``targets`` in peft's format."""

    kind: str
    rank: int
    alpha: float
    targets: str | tuple[str, ...]
    dropout: float
    layers: int = 0  # the last ones; 0: all

    @property
    def scale(self) -> float:
        """The scaling factor of B A."""
        return self.alpha / self.rank

    @property
    def width(self) -> int:
        """The outputs of a layer's first module: A, or a core's basis V."""
        return int(CORE_ASPECT * self.rank) if self.kind == "cores" else self.rank


@dataclass(frozen=True)
class LayerAdapter:
    """The two factors of one linear layer; with `lora_sb` and `cores`, B is a core behind a basis."""

    a: torch.nn.Linear
    b: torch.nn.Linear | CoredB

    def compute_factors(self) -> tuple[torch.Tensor, torch.Tensor]:
        """Return LoRA's A [r, in] and B [out, r]. A wide core joins A, which keeps the rank low."""
        if isinstance(self.b, CoredB) and len(self.b.core) < self.a.out_features:
            return self.b.core @ self.a.weight, self.b.basis
        return self.a.weight, self.b.weight

    def named_parameters(self) -> list[tuple[str, torch.nn.Parameter]]:
        """Return the parameters with their names relative to the layer."""
        parts = {"lora_A": self.a, "lora_B": self.b}
        return [
            (f"{part}.{name}", p) for part, module in parts.items() for name, p in module.named_parameters()
        ]


def layer_adapters(weights: LlamaWeights, settings: AdapterSettings) -> dict[str, LayerAdapter] | None:
    """Create an uninitialized adapter for every target layer, or return None if the settings need peft."""
    targets = {name.rpartition(".")[2] for name in PROJECTIONS}
    if settings.targets != ALL_LINEAR:
        if isinstance(settings.targets, str) or not targets.issuperset(settings.targets):
            return None
        targets = set(settings.targets)
    if settings.dropout or not targets:
        return None
    adapters = {}
    layers = range(weights.layers)[-settings.layers :]
    for name in weights.projections:
        if name.rpartition(".")[2] in targets and find_layer(name) in layers:
            rows, columns = weights.tensors[f"{name}.weight"].shape
            if settings.kind in CORED_KINDS:
                check_core(name, rows, columns, settings.rank, settings.width)
            b = torch.nn.Linear(settings.rank, rows, bias=False)
            torch.nn.init.zeros_(b.weight)
            adapters[name] = LayerAdapter(
                torch.nn.Linear(columns, settings.width, bias=False),
                CoredB(rows, settings.rank, b.weight.device, settings.width)
                if settings.kind in CORED_KINDS
                else b,
            )
    return adapters


def named_parameters(adapters: Mapping[str, LayerAdapter]) -> list[tuple[str, torch.nn.Parameter]]:
    """Return the parameters of all adapters, sorted by peft's saved names."""
    return sorted(
        (f"{_PREFIX}{layer}.{name}", parameter)
        for layer, adapter in adapters.items()
        for name, parameter in adapter.named_parameters()
    )


def factors(adapters: Mapping[str, LayerAdapter], settings: AdapterSettings) -> dict[str, Factors]:
    """Return each layer's factors for the plain forward pass."""
    return {layer: Factors(*adapter.compute_factors(), settings.scale) for layer, adapter in adapters.items()}


def draw_bases(layers: Iterable[tuple[torch.Tensor, LayerAdapter]], seed: int) -> None:
    """Install U and V in every `lora_sb` adapter. They depend only on the weights and the seed."""
    for weight, adapter in layers:
        assert isinstance(adapter.b, CoredB)
        adapter.b.draw_bases(weight, adapter.a, seed)


def save_factors(adapters: Mapping[str, LayerAdapter], folder: Path) -> None:
    """Write the weights of a peft LoRA adapter."""
    tensors = {
        f"{_PREFIX}{layer}.{part}.weight": factor.detach().cpu().contiguous()
        for layer, adapter in adapters.items()
        for part, factor in zip(("lora_A", "lora_B"), adapter.compute_factors(), strict=True)
    }
    save_file(tensors, folder / "adapter_model.safetensors", metadata={"format": "pt"})


def save_adapters(
    adapters: Mapping[str, LayerAdapter],
    settings: AdapterSettings,
    base: str,
    folder: Path,
    revision: str = "",
) -> None:
    """Save the factors and their configuration as an ordinary peft LoRA adapter."""
    folder.mkdir(parents=True, exist_ok=True)
    save_factors(adapters, folder)
    config = {
        "base_model_name_or_path": base,
        "bias": "none",
        "inference_mode": True,
        "lora_alpha": settings.alpha,
        "lora_dropout": settings.dropout,
        "peft_type": "LORA",
        "r": settings.rank,
        "target_modules": sorted({layer.rpartition(".")[2] for layer in adapters}),
        "task_type": "CAUSAL_LM",
    }
    if settings.layers:
        config["layers_to_transform"] = list_layer_numbers(adapters)
    if revision:
        config["revision"] = revision
    (folder / "adapter_config.json").write_text(json.dumps(config, indent=2, sort_keys=True))
