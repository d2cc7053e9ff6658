"""A disk cache of 4-bit checkpoints.

A CPU takes over half a minute per billion parameters to quantize. With the cache, one process does it once, and all
agents on the machine map the same file.
"""

from __future__ import annotations

import gc
import hashlib
import logging
from collections.abc import Callable
from importlib.metadata import version
from pathlib import Path

import torch
from safetensors import SafetensorError
from transformers import GenerationConfig, PreTrainedModel
from transformers.utils import GENERATION_CONFIG_NAME, cached_file

from symphony_fl.learning.model.model_cache import build_once, models_folder

logger = logging.getLogger(__name__)

MIN_FOLDER_BYTES = 100_000_000
"""Smaller local checkpoints are quantized at every load."""


def name_cache_entry(source: str, revision: str, dtype: torch.dtype) -> str | None:
    """Return the cache folder name of a 4-bit checkpoint, or None for a local one below `MIN_FOLDER_BYTES`.

    The name changes with the checkpoint, the dtype and the versions of bitsandbytes and transformers.
    """
    if Path(source).is_dir():
        folder = Path(source).resolve()
        files = {path: path.stat() for path in (*folder.glob("*.safetensors"), *folder.glob("*.json"))}
        if sum(stat.st_size for stat in files.values()) < MIN_FOLDER_BYTES:
            return None
        origin = repr(sorted((str(path), stat.st_size, stat.st_ctime_ns) for path, stat in files.items()))
    else:
        origin = str(cached_file(source, "config.json", revision=revision or "main"))  # names the commit
    key = repr((origin, dtype, version("bitsandbytes"), version("transformers")))
    return f"nf4-{Path(source).name[:64]}-{hashlib.sha256(key.encode()).hexdigest()[:16]}"


def load_cached(
    name: str, quantize: Callable[[], PreTrainedModel], load: Callable[[str], PreTrainedModel]
) -> PreTrainedModel:
    """Load a cache entry, creating it with `quantize` if needed. An unusable cache only causes a warning."""
    model: PreTrainedModel | None = None
    quantizing = False

    def save(folder: Path) -> None:
        """Quantize the model and write it to `folder`, keeping it in `model` in case writing fails."""
        nonlocal model, quantizing
        logger.warning("quantizing the model to 4 bit, once, into %s", models_folder() / name)
        quantizing = True
        model = quantize()
        quantizing = False
        _save_model(model, folder)

    try:
        folder = build_once(models_folder(), name, save)
        model = None
        gc.collect()
        return load(str(folder))
    except (OSError, ValueError, RuntimeError, SafetensorError) as error:
        if quantizing:  # the original checkpoint is at fault
            raise
        logger.warning(
            "cannot use the cache %s (%s); delete it, or set SYMPHONY_CACHE to a writable directory",
            models_folder() / name,
            error,
        )
    return quantize() if model is None else model


def _save_model(model: PreTrainedModel, folder: Path) -> None:
    """Save a model to `folder`, bypassing transformers' validation of its generation settings."""
    # `save_pretrained` rejects generation settings that load fine, such as a temperature without `do_sample`.
    generation = model.generation_config
    model.generation_config = GenerationConfig()
    try:
        model.save_pretrained(folder)
    finally:
        model.generation_config = generation
    generation.to_json_file(folder / GENERATION_CONFIG_NAME)
