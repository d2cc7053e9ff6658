"""The settings of a LoRA adapter that PEFT saved, read without torch or PEFT."""

from __future__ import annotations

import json
import math
import re
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

WEIGHTS = "adapter_model.safetensors"
CONFIG = "adapter_config.json"

_FACTOR = re.compile(r"base_model\.model\.(.+)\.lora_[AB]\.weight")
# Any other setting that is switched on changes the forward pass, as far as we know, and is rejected.
_UNDERSTOOD = frozenset(
    {
        *("r", "lora_alpha", "use_rslora", "lora_dropout", "fan_in_fan_out", "ensure_weight_tying"),
        *("target_modules", "target_parameters", "exclude_modules", "layers_to_transform", "layers_pattern"),
        *("auto_mapping", "base_model_name_or_path", "revision", "peft_version", "inference_mode"),
        *("megatron_core", "qalora_group_size", "runtime_config", "eva_config"),
    }
)
_SUPPORTED_VALUES: dict[str, tuple[object, ...]] = {
    "peft_type": ("LORA",),
    "task_type": ("CAUSAL_LM",),
    "bias": ("none",),
    "init_lora_weights": (True, "gaussian", "eva", "orthogonal"),  # PiSSA and others rewrite the base weights
}


class AdapterFileError(ValueError):
    """A saved adapter is unreadable, unsupported, or in conflict with the recipe."""


@dataclass(frozen=True)
class SavedAdapter:
    """Settings that reproduce a saved adapter.

    Attributes
    ----------
    alpha : such that the scale is alpha / rank, also for rsLoRA
    targets : empty for an adapter on fused expert weights, whose targets PEFT rewrites when it saves
    layers : full names of the adapted layers
    """

    rank: int
    alpha: float
    targets: tuple[str, ...]
    layers: tuple[str, ...]

    def matches_targets(self, targets: Sequence[str]) -> bool:
        """Return whether every adapted layer matches one of the module names `targets`, and every name matches one."""
        used = [{name for name in targets if _is_target(layer, name)} for layer in self.layers]
        return all(used) and set().union(*used) == set(targets)


def adapters_in(folder: Path) -> list[Path]:
    """Return `[folder]` if it holds PEFT weights, else the `agents/*/adapter` folders in it that do, sorted."""
    if (folder / WEIGHTS).is_file():
        return [folder]
    return sorted(file.parent for file in folder.glob(f"agents/*/adapter/{WEIGHTS}"))


def read_adapter(folder: Path) -> SavedAdapter:
    """Read an adapter's settings. Raises `AdapterFileError` unless it is plain LoRA or rsLoRA."""
    from safetensors import SafetensorError, safe_open

    try:
        with safe_open(folder / WEIGHTS, "numpy") as weights:
            names = list(weights.keys())
    except (OSError, SafetensorError) as error:
        raise AdapterFileError(f"{WEIGHTS} is unreadable: {error}") from None
    try:
        return _read_settings(json.loads((folder / CONFIG).read_bytes()), names)
    except AdapterFileError:
        raise
    except (OSError, ValueError, TypeError, AttributeError, ArithmeticError, RecursionError) as error:
        raise AdapterFileError(f"{CONFIG} is unreadable: {error}") from None


def _read_settings(config: dict[str, Any], names: list[str]) -> SavedAdapter:
    """Derive the settings from a parsed `adapter_config.json` and the `names` of the saved tensors.

    rsLoRA's scaling is folded into alpha. Raises AdapterFileError for unsupported settings or tensors.
    """
    rank = config.get("r", 0)
    alpha = config.get("lora_alpha", 0)
    experts = config.get("target_parameters")
    if experts and not config.get("use_rslora"):  # PEFT doubles rank and alpha of fused expert weights
        ranks = config.get("rank_pattern") or {}
        alphas = config.get("alpha_pattern") or {}
        if all(alphas.get(key, alpha) * rank == ranks.get(key, rank) * alpha for key in ranks | alphas):
            config = config | {"rank_pattern": {}, "alpha_pattern": {}}
    unsupported = [
        f"{key} = {value!r:.60}"
        for key, value in config.items()
        if value and key not in _UNDERSTOOD and value not in _SUPPORTED_VALUES.get(key, ())
    ]
    unsupported += [f"the tensor {name!r}" for name in names if not _FACTOR.fullmatch(name)]
    if unsupported:
        raise AdapterFileError(
            f"{unsupported[0]} is not supported; merge the adapter into its model with PEFT's "
            "merge_and_unload() and name the result in model.name"
        )
    if type(rank) is not int or rank < 1 or type(alpha) not in (int, float) or not 0 < alpha < math.inf:
        raise AdapterFileError(f"{CONFIG} must hold a positive `r` and `lora_alpha`")
    if config.get("use_rslora"):
        alpha *= math.sqrt(rank)
    layers = tuple(sorted({match[1] for match in map(_FACTOR.fullmatch, names) if match}))
    if not layers:
        raise AdapterFileError(f"{WEIGHTS} holds no weights")
    named = config.get("target_modules")
    if experts:
        targets: tuple[str, ...] = ()
    elif (
        isinstance(named, list)
        and config.get("layers_to_transform") is None
        and not config.get("exclude_modules")
    ):
        targets = tuple(sorted({name for name in named if any(_is_target(layer, name) for layer in layers)}))
    else:
        targets = layers
    return SavedAdapter(rank, float(alpha), targets, layers)


def _is_target(layer: str, target: str) -> bool:
    """Return whether a layer's dotted name is `target` or ends in `.target`, as PEFT matches modules."""
    return f".{layer}".endswith(f".{target}")
