"""The memory that a recipe's model needs, and the settings that reduce it. Loads no weights."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from symphony_fl.config.options import Recipe
from symphony_fl.learning.model.hardware import Accelerator, has_fast_bfloat16
from symphony_fl.learning.model.memory_budget import (
    PACKED_FROM,
    PLAIN_ROPE_TYPES,
    ModelShape,
    estimate_minimum_bytes,
    has_only_attention,
)
from symphony_fl.learning.model.model_check import CORED_KINDS
from symphony_fl.learning.model.model_metadata import ModelMetadata, read_model_metadata


def read_model_shape(recipe: Recipe) -> ModelShape | None:
    """Return the dimensions and weight sizes of the recipe's model without loading it; None if they are unreadable."""
    metadata = read_model_metadata(recipe.model.name, recipe.model.revision)
    try:
        return None if metadata is None else build_model_shape(metadata, recipe)
    except KeyError, TypeError, ValueError:  # loading the model reports a malformed configuration
        return None


def build_model_shape(metadata: ModelMetadata, recipe: Recipe) -> ModelShape:
    """Return a model's dimensions and weight sizes, with the recipe's precision and its largest adapter rank."""
    model = recipe.model
    adapter = recipe.adapter
    rank = max(adapter.ranks or [adapter.rank])
    if adapter.kind in CORED_KINDS:  # frozen bases have few copies, and cores are small
        rank = math.ceil(rank / 8)
    shape = ModelShape.from_config(
        metadata.config,
        parameters=metadata.parameters,
        unquantized_parameters=metadata.unquantized_parameters,
        dtype=model.dtype,
        quantization=model.quantization,
        adapter_parameters=metadata.estimate_adapter_parameters(rank, adapter.targets),
    )
    if 0 < adapter.layers < shape.layers and _runs_wide_pass(recipe, metadata):
        shape = replace(shape, caches_prefixes=True)
    return shape.add_autocast_copies() if uses_autocast(recipe) else shape


def uses_autocast(recipe: Recipe) -> bool:
    """Return whether `model.autocast` is set, and this CPU and the model support it."""
    model = recipe.model
    if not (model.autocast and has_fast_bfloat16()):
        return False
    metadata = read_model_metadata(model.name, model.revision)
    return metadata is not None and _runs_wide_pass(recipe, metadata)


def _runs_wide_pass(recipe: Recipe, metadata: ModelMetadata) -> bool:
    """Return whether the model takes the plain forward pass, as a wide one."""
    if (recipe.model.dtype, recipe.model.quantization) != ("float32", "none") or metadata.has_experts:
        return False
    return _has_plain_layers(metadata.config) and metadata.config.get("hidden_size", 0) >= PACKED_FROM


def _has_plain_layers(config: Mapping[str, Any]) -> bool:
    """Return whether `llama_forward` can run a model, as `reason_for_modules` decides once it is loaded."""
    family = config.get("model_type")
    is_dense_granite = family == "granitemoehybrid" and has_only_attention(config.get("layer_types"))
    rope = config.get("rope_parameters") or config.get("rope_scaling") or {}
    return (
        (family == "llama" or is_dense_granite)
        and rope.get("rope_type", rope.get("type", "default")) in PLAIN_ROPE_TYPES
        and config.get("hidden_act", "silu") == "silu"
        and not any(map(config.get, ("attention_bias", "mlp_bias", "attention_dropout")))
    )


def describe_precision(recipe: Recipe) -> str:
    """Return a phrase such as "nf4 with bfloat16"."""
    model = recipe.model
    return model.dtype if model.quantization == "none" else f"{model.quantization} with {model.dtype}"


def estimate_needed_bytes(recipe: Recipe, tokens: int) -> int:
    """Estimate the smallest budget that trains a sequence of `tokens` tokens; 0 if the model's size is unknown."""
    shape = read_model_shape(recipe)
    return 0 if shape is None else estimate_minimum_bytes(shape, tokens)


def replace_model_options(recipe: Recipe, changes: Mapping[str, object]) -> Recipe:
    """Return the recipe with other values in its `model` section."""
    return recipe.model_copy(update={"model": recipe.model.model_copy(update=changes)})


def list_precisions(accelerator: Accelerator | None) -> list[dict[str, str]]:
    """Return each `dtype` and `quantization` that suits an accelerator or the CPU, the preferred first.

    float16 can overflow, and most CPUs emulate bfloat16 so slowly that 4-bit weights are the better choice.
    """
    if accelerator is None:
        pairs = [("float32", "none"), ("float32", "nf4"), ("bfloat16", "nf4")]
    else:
        dtypes = ["bfloat16"] if accelerator.bfloat16 else ["float32", "float16"]
        quantizations = ["none", "nf4"] if accelerator.nf4 else ["none"]
        pairs = [(dtype, quantization) for quantization in quantizations for dtype in dtypes]
    return [{"dtype": dtype, "quantization": quantization} for dtype, quantization in pairs]


def propose_settings(
    recipe: Recipe, tokens: int, budget: int, accelerator: Accelerator | None, **fixed: str
) -> list[str]:
    """Return overrides under which a sequence of `tokens` tokens trains within `budget` bytes; empty if none do.

    There is at most one per quantization, such as "model.quantization=nf4 (1.2 GB)". `fixed` are `model` options that
    all include. The adapter's rank is halved only if no precision suffices.
    """
    adapter = recipe.adapter
    proposals = dict[str, str]()
    for rank in (
        [adapter.rank] if adapter.ranks or adapter.start else [adapter.rank, max(1, adapter.rank // 2)]
    ):
        resized = recipe.model_copy(update={"adapter": adapter.model_copy(update={"rank": rank})})
        for precision in list_precisions(accelerator):
            changes = {
                key: value
                for key, value in (fixed | precision).items()
                if value != getattr(recipe.model, key)
            }
            words = [f"model.{key}={value}" for key, value in changes.items()]
            words += [f"adapter.rank={rank}"] if rank != adapter.rank else []
            needed = estimate_needed_bytes(replace_model_options(resized, changes), tokens)
            if needed <= budget:
                proposals.setdefault(precision["quantization"], f"{' '.join(words)} ({needed / 1e9:.1f} GB)")
        if proposals:
            break
    return list(proposals.values())
