"""A Llama's weights by name, from which `llama_forward.py` builds its model with folded adapters.

Folders are read without transformers, because importing it and peft takes longer than a short run on the toy
model. A folder with any unknown setting or tensor is left to transformers.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import torch
from safetensors import safe_open

from symphony_fl.learning.model.llama_forward import (
    Factors,
    Layer,
    Llama,
    Multipliers,
    Projection,
    side_by_side,
)
from symphony_fl.learning.model.memory_budget import PACKED_FROM
from symphony_fl.learning.model.model_metadata import PROJECTIONS, list_llama_shapes

_FILE = "model.safetensors"
# The keys of a Llama's config.json in transformers 5. Settings that affect the computation must have these
# values.
_COMPUTED = {
    "architectures": ["LlamaForCausalLM"],
    "attention_bias": False,
    "attention_dropout": 0.0,
    "hidden_act": "silu",
    "mlp_bias": False,
    "model_type": "llama",
    "pretraining_tp": 1,
}
_SIZES = (
    "head_dim",
    "hidden_size",
    "intermediate_size",
    "num_attention_heads",
    "num_hidden_layers",
    "num_key_value_heads",
    "rms_norm_eps",
    "rope_parameters",
    "tie_word_embeddings",
    "vocab_size",
)
_WITHOUT_EFFECT = (
    "bos_token_id",
    "dtype",
    "eos_token_id",
    "initializer_range",
    "is_llama_config",
    "max_position_embeddings",
    "pad_token_id",
    "torch_dtype",
    "transformers.js_config",
    "transformers_version",
    "use_cache",
)
_DEFAULTS = {
    "attention_bias": False,
    "attention_dropout": 0.0,
    "mlp_bias": False,
    "pretraining_tp": 1,
    "tie_word_embeddings": False,
}
"""Defaults of the settings that earlier versions of transformers did not save."""


@dataclass(frozen=True)
class LlamaWeights:
    """A model's tensors under their transformers names, and the hyperparameters of its forward pass."""

    tensors: Mapping[str, torch.Tensor]
    layers: int
    inverse_frequencies: torch.Tensor  # [D / 2]
    attention_scaling: float
    eps: float
    heads: int
    kv_heads: int
    head_size: int
    context: int | None  # context length in tokens
    multipliers: Multipliers = field(default_factory=Multipliers)
    mlp: tuple[str, ...] = PROJECTIONS[4:]  # the gate and up projections, which may be one layer, then down

    @property
    def projections(self) -> list[str]:
        """The names of all linear layers except the head."""
        names = (*PROJECTIONS[:4], *self.mlp)
        return [f"model.layers.{layer}.{name}" for layer in range(self.layers) for name in names]

    def with_adapters(self, adapters: Mapping[str, Factors], *, autocast: bool = False) -> Llama:
        """Build the model with these linear layers' adapters folded in. `autocast` applies only to a wide one."""
        autocast = autocast and self.tensors["model.embed_tokens.weight"].shape[1] >= PACKED_FROM

        def part(name: str) -> tuple[torch.Tensor, Factors | None]:
            """Return a linear layer's weight and its adapter, or None if it has none."""
            return self.tensors[f"{name}.weight"], adapters.get(name)

        def together(layer: str, *names: str) -> Projection:
            """Concatenate the linear layers `names` under the prefix `layer` into one projection."""
            return side_by_side([part(f"{layer}.{name}") for name in names], autocast)

        def decoder_layer(layer: str) -> Layer:
            return Layer(
                attention_norm=self.tensors[f"{layer}.input_layernorm.weight"],
                qkv=together(layer, *PROJECTIONS[:3]),
                out=together(layer, PROJECTIONS[3]),
                mlp_norm=self.tensors[f"{layer}.post_attention_layernorm.weight"],
                gate_up=together(layer, *self.mlp[:-1]),
                down=together(layer, self.mlp[-1]),
            )

        return Llama(
            embedding=self.tensors["model.embed_tokens.weight"],
            layers=tuple(decoder_layer(f"model.layers.{layer}") for layer in range(self.layers)),
            norm=self.tensors["model.norm.weight"],
            head=side_by_side([part("lm_head")], autocast),
            inverse_frequencies=self.inverse_frequencies,
            attention_scaling=self.attention_scaling,
            eps=self.eps,
            heads=self.heads,
            kv_heads=self.kv_heads,
            head_size=self.head_size,
            context=self.context,
            multipliers=self.multipliers,
            adapter_parameters=sum(factors.a.numel() + factors.b.numel() for factors in adapters.values()),
            autocast=autocast,
        )


def read_llama(folder: Path) -> LlamaWeights | None:
    """Read float32 weights from a transformers folder, or return None if the model is not supported."""
    try:
        config = _upgrade_config(json.loads((folder / "config.json").read_text()))
    except OSError, ValueError, KeyError, TypeError, ZeroDivisionError:
        return None
    if not _is_supported(config) or not (folder / _FILE).is_file():
        return None
    # Mapped 16-bit weights would stay resident next to their float32 copies.
    with safe_open(folder / _FILE, framework="pt", backend="pread") as file:
        tensors = {name: file.get_tensor(name).float() for name in file.offset_keys()}
    if config["tie_word_embeddings"]:
        tensors.setdefault("lm_head.weight", tensors["model.embed_tokens.weight"])
    if {name: tuple(tensor.shape) for name, tensor in tensors.items()} != list_llama_shapes(config):
        return None
    size = config["head_dim"]
    exponents = torch.arange(0, size, 2, dtype=torch.int64).float() / size
    return LlamaWeights(
        tensors=tensors,
        layers=config["num_hidden_layers"],
        inverse_frequencies=1.0 / config["rope_parameters"]["rope_theta"] ** exponents,
        attention_scaling=1.0,
        eps=config["rms_norm_eps"],
        heads=config["num_attention_heads"],
        kv_heads=config["num_key_value_heads"],
        head_size=size,
        context=config.get("max_position_embeddings"),
    )


def _upgrade_config(saved: Mapping[str, Any]) -> dict[str, Any]:
    """Convert a configuration to transformers 5 keys. Most models on the hub have those of version 4."""
    config = {**_DEFAULTS, **saved}
    config.setdefault("head_dim", config["hidden_size"] // config["num_attention_heads"])
    if "rope_theta" in config and config.get("rope_scaling") is None and not config.get("rope_interleaved"):
        for key in ("rope_scaling", "rope_interleaved"):
            config.pop(key, None)
        config["rope_parameters"] = {"rope_type": "default", "rope_theta": config.pop("rope_theta")}
    return config


def _is_supported(config: Mapping[str, Any]) -> bool:
    """Return whether a configuration is a standard Llama with default RoPE, all required keys and no unknown ones."""
    rope = config.get("rope_parameters")
    return (
        isinstance(rope, dict)
        and set(rope) == {"rope_theta", "rope_type"}
        and rope["rope_type"] == "default"
        and config.keys() <= {*_COMPUTED, *_SIZES, *_WITHOUT_EFFECT}
        and config.keys() >= {*_COMPUTED, *_SIZES}
        and all(config[key] == value for key, value in _COMPUTED.items())
    )
