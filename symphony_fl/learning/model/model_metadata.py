"""A model's configuration and tensor shapes, read without torch and without downloading its weights."""

from __future__ import annotations

import json
import logging
import math
import re
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Any

from safetensors import safe_open

from symphony_fl import registry
from symphony_fl.learning.model import smollm2
from symphony_fl.learning.model.layer_names import find_layer
from symphony_fl.learning.model.model_cache import list_shipped, unpack
from symphony_fl.learning.model.model_check import ALL_LINEAR, get_plugin_folder, looks_like_folder
from symphony_fl.learning.model.modules.hub import CONFIG, hub_folder

logger = logging.getLogger(__name__)

PROJECTIONS = (
    "self_attn.q_proj",
    "self_attn.k_proj",
    "self_attn.v_proj",
    "self_attn.o_proj",
    "mlp.gate_proj",
    "mlp.up_proj",
    "mlp.down_proj",
)
"""The linear layers of a decoder layer: those that `all-linear` adapts."""

# bitsandbytes replaces only linear layers, except the output layer. Transformers fuses experts into 3-D parameters.
_NEVER_QUANTIZED = re.compile(
    r"(^|\.)(experts\.|((?!\w*proj)\w*embed\w*|wte|wpe|lm_head|gate|router)\.weight$)|(?<!\.weight)$"
)


@dataclass(frozen=True)
class ModelMetadata:
    """The content of `config.json`, and tensor shapes by name. `shapes` is empty if they are unknown."""

    config: dict[str, Any]
    shapes: Mapping[str, Sequence[int]]

    @classmethod
    def assume_llama(cls, config: dict[str, Any]) -> ModelMetadata:
        """Derive the shapes from a configuration, as if the model were a Llama, possibly with experts as its MLPs."""
        try:
            heads = config["num_attention_heads"]
            defaults = {"head_dim": config["hidden_size"] // heads, "num_key_value_heads": heads}
            shapes = list_llama_shapes(defaults | {key: value for key, value in config.items() if value})
        except KeyError:
            return cls(config, {})
        if experts := config.get("num_experts") or config.get("num_local_experts"):
            inner = config.get("moe_intermediate_size") or config["intermediate_size"]
            for name in [name for name in shapes if ".mlp." in name]:
                del shapes[name]
                for index in range(experts):
                    shapes[name.replace(".mlp.", f".mlp.experts.{index}.")] = (inner, config["hidden_size"])
        if config.get("tie_word_embeddings"):
            del shapes["lm_head.weight"]
        return cls(config, shapes)

    @property
    def parameters(self) -> int:
        """Number of stored weights."""
        return sum(map(math.prod, self._unpack_shapes().values()))

    @property
    def has_experts(self) -> bool:
        """Whether the model is a mixture of experts."""
        return any("expert" in name or "_moe." in name for name in self.shapes)

    @property
    def is_4bit(self) -> bool:
        """Whether bitsandbytes stored the checkpoint in 4 bit."""
        settings = self.config.get("quantization_config")
        return isinstance(settings, dict) and bool(settings.get("load_in_4bit"))

    @property
    def unquantized_parameters(self) -> int:
        """Number of weights that keep the model's dtype under nf4, such as embeddings and experts."""
        shapes = self._unpack_shapes()
        quantized = {name for name in shapes if f"{name}.absmax" in self.shapes} or {
            name for name, shape in shapes.items() if len(shape) == 2 and not _NEVER_QUANTIZED.search(name)
        }
        return sum(math.prod(shape) for name, shape in shapes.items() if name not in quantized)

    def _unpack_shapes(self) -> dict[str, Sequence[int]]:
        """Return the shapes before quantization. A 4-bit matrix is a column of bytes, stored next to its scales.

        The headers lack its shape, so one side is taken to be the hidden size.
        """
        hidden = (self.config.get("text_config") or self.config).get("hidden_size") or 1024
        return {
            name: (2 * math.prod(shape) // hidden, hidden) if f"{name}.absmax" in self.shapes else shape
            for name, shape in self.shapes.items()
            if ".weight." not in name
        }

    def estimate_adapter_parameters(self, rank: int, targets: Sequence[str]) -> int:
        """Estimate the parameter count of LoRA's A and B over the targeted matrices of all decoder layers."""
        return rank * sum(
            sum(shape)
            for name, shape in self._unpack_shapes().items()
            if len(shape) == 2
            and find_layer(name) is not None
            and any(target == ALL_LINEAR or name.endswith(f"{target}.weight") for target in targets)
        )


def explain_quantization(config: Mapping[str, Any]) -> str:
    """Return the error text for a quantized checkpoint that is loaded with `model.quantization=none`."""
    if ModelMetadata(dict(config), {}).is_4bit:
        return "its weights are quantized to 4 bit; set model.quantization=nf4"
    return "its weights are quantized; use the original model with model.quantization=nf4"


def read_context_length(config: Any) -> int | None:
    """Return the context length in a transformers configuration, or None if positions are unbounded (Bloom)."""
    text_config = config.get_text_config()
    # MPT uses max_seq_len.
    lengths = (getattr(text_config, name, None) for name in ("max_position_embeddings", "max_seq_len"))
    return next((int(length) for length in lengths if length), None)


def list_llama_shapes(config: Mapping[str, Any]) -> dict[str, tuple[int, ...]]:
    """Return the shape of every tensor of a Llama with this configuration."""
    hidden = config["hidden_size"]
    inner = config["intermediate_size"]
    queries = config["num_attention_heads"] * config["head_dim"]
    keys = config["num_key_value_heads"] * config["head_dim"]
    attention = ((queries, hidden), (keys, hidden), (keys, hidden), (hidden, queries))
    mlp = ((inner, hidden), (inner, hidden), (hidden, inner))
    layer: dict[str, tuple[int, ...]] = dict(zip(PROJECTIONS, (*attention, *mlp), strict=True))
    layer |= {"input_layernorm": (hidden,), "post_attention_layernorm": (hidden,)}
    shapes: dict[str, tuple[int, ...]] = {
        f"model.layers.{index}.{name}.weight": shape
        for index in range(config["num_hidden_layers"])
        for name, shape in layer.items()
    }
    table = (config["vocab_size"], hidden)
    return shapes | {
        "model.embed_tokens.weight": table,
        "lm_head.weight": table,
        "model.norm.weight": (hidden,),
    }


def read_model_metadata(name: str, revision: str = "") -> ModelMetadata | None:
    """Return a model's metadata, or None if it is unreadable. Loading the model then reports the cause."""
    try:
        return _read_metadata(name, revision)
    except Exception as error:  # the hub's HTTP client differs between versions of the library
        logger.debug("no metadata for %s: %s", name, error)
        return None


def is_stored_in_4bit(name: str, revision: str) -> bool:
    """Return whether a model is a bitsandbytes 4-bit checkpoint."""
    metadata = read_model_metadata(name, revision)
    return metadata is not None and metadata.is_4bit


@lru_cache(maxsize=8)
def _read_metadata(name: str, revision: str) -> ModelMetadata:
    """Read a shipped, plug-in, local or hub model's metadata, cached. If the hub gives no shapes, assume a Llama."""
    name, revision = resolve_alias(name, revision)
    with open_model_folder(name, revision) as folder:
        local = _read_folder(folder)
    if local.shapes or looks_like_folder(name):
        return local
    shapes = _fetch_shapes(name, revision)
    return ModelMetadata(local.config, shapes) if shapes else ModelMetadata.assume_llama(local.config)


def resolve_alias(name: str, revision: str) -> tuple[str, str]:
    """Return the repository or folder behind a short name, and its revision."""
    if name == "smollm2":
        return smollm2.REPOSITORY, smollm2.REVISION
    if _find_shipped(name) is None and name in registry.items("models"):
        return get_plugin_folder(name), revision
    return name, revision


def _find_shipped(name: str) -> Path | None:
    return next(
        (packed for packed in list_shipped().values() if packed.stem.rpartition("-")[0] == name), None
    )


@contextmanager
def open_model_folder(name: str, revision: str) -> Iterator[Path]:
    """Yield a folder with the model's configuration, and with its weights if they are on this machine."""
    if packed := _find_shipped(name):
        with tempfile.TemporaryDirectory() as unpacked:
            unpack(packed.read_text("ascii"), Path(unpacked))
            yield Path(unpacked)
    elif looks_like_folder(name):
        yield Path(name).expanduser()
    else:
        from huggingface_hub import try_to_load_from_cache

        cached = try_to_load_from_cache(name, CONFIG, revision=revision or None)
        yield (
            Path(cached).parent if isinstance(cached, str) else hub_folder(name, revision or "main", [CONFIG])
        )


def list_weight_files(folder: Path) -> list[str]:
    """Return the sorted names of the safetensors files that a model's folder should hold."""
    index = folder / "model.safetensors.index.json"
    if index.is_file():
        return sorted(set(json.loads(index.read_bytes())["weight_map"].values()))
    return ["model.safetensors"]


def _read_folder(folder: Path) -> ModelMetadata:
    """Read config.json and the safetensors headers. The shapes are empty if any weight file is missing."""
    files = list_weight_files(folder)
    shapes: dict[str, list[int]] = {}
    if all((folder / file).is_file() for file in files):
        for file in files:
            with safe_open(folder / file, "numpy") as tensors:
                names = tensors.keys()
                shapes |= {name: tensors.get_slice(name).get_shape() for name in names}
    return ModelMetadata(dict(json.loads((folder / CONFIG).read_bytes())), shapes)


def _fetch_shapes(repository: str, revision: str) -> dict[str, list[int]]:
    """Fetch tensor shapes from the hub's safetensors headers, or return an empty dict on any failure."""
    from huggingface_hub import get_safetensors_metadata

    try:
        files = get_safetensors_metadata(repository, revision=revision or None).files_metadata
    except Exception as error:  # offline, gated, or a mirror without range requests
        logger.debug("no tensor shapes for %s: %s", repository, error)
        return {}
    return {name: tensor.shape for file in files.values() for name, tensor in file.tensors.items()}
