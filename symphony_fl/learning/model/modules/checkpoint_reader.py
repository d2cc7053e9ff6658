"""Read a checkpoint one tensor at a time.

Transformers maps the files, so all of the original weights stay resident until the last one is quantized or converted.
"""

from __future__ import annotations

import json
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from safetensors import safe_open
from transformers import MODEL_FOR_CAUSAL_LM_MAPPING, AutoConfig, AutoModelForCausalLM, GenerationConfig
from transformers.utils import SAFE_WEIGHTS_INDEX_NAME, SAFE_WEIGHTS_NAME, cached_file


def stream_pretrained(source: str, *, revision: str = "main", **options: Any) -> Any:
    """Load like `AutoModelForCausalLM.from_pretrained`, without mapping the checkpoint.

    Quantized checkpoints and the text part of a composite model are left to that method.
    """
    config = AutoConfig.from_pretrained(source, revision=revision, trust_remote_code=False)
    model_class: Any = MODEL_FOR_CAUSAL_LM_MAPPING.get(type(config), None)
    if getattr(model_class, "config_class", None) is not type(config) or getattr(
        config, "quantization_config", None
    ):
        return AutoModelForCausalLM.from_pretrained(source, revision=revision, **options)
    try:
        generation = GenerationConfig.from_pretrained(source, revision=revision)
    except OSError:  # the file is optional
        generation = GenerationConfig.from_model_config(config)
    with ExitStack() as stack:
        slices: dict[str, Any] = {}
        for path in _find_weights(source, revision):
            file = stack.enter_context(safe_open(path, framework="pt", backend="pread"))
            slices |= {name: file.get_slice(name) for name in file.offset_keys()}
        return model_class.from_pretrained(
            None, config=config, generation_config=generation, state_dict=slices, **options
        )


def _find_weights(source: str, revision: str) -> list[str]:
    """Return the local paths of the single safetensors file or of all shards, downloading them if needed."""

    def find(name: str) -> str:
        """Return the local path of a checkpoint's file, downloading it if needed. Raises OSError if it is missing."""
        return str(cached_file(source, name, revision=revision))

    try:
        return [find(SAFE_WEIGHTS_NAME)]
    except OSError as error:
        try:
            index = json.loads(Path(find(SAFE_WEIGHTS_INDEX_NAME)).read_text("utf-8"))
        except OSError:
            raise error from error.__cause__
    return [find(name) for name in sorted(set(index["weight_map"].values()))]
