"""SmolLM2-135M-Instruct from the Hugging Face hub, at one fixed revision: the same weights on every machine.

Allal et al., "SmolLM2: When Smol Goes Big", 2025 (Apache-2.0). Downloaded once, 272 MB, into the hub's own cache. From
then on no network is needed.
"""

from __future__ import annotations

from pathlib import Path

from symphony_fl.learning.model.model_check import ModelError
from symphony_fl.learning.model.modules.hub import NotDownloaded, hub_folder

REPOSITORY = "HuggingFaceTB/SmolLM2-135M-Instruct"
REVISION = "12fd25f77366fa6b3b4b768ec3050bf629380bac"
FILES = (
    "config.json",
    "generation_config.json",
    "special_tokens_map.json",
    "tokenizer.json",
    "tokenizer_config.json",
    "model.safetensors",
)


def is_downloaded() -> bool:
    """Return whether all of the model's files are in the hub's cache."""
    from huggingface_hub import try_to_load_from_cache

    return all(isinstance(try_to_load_from_cache(REPOSITORY, file, revision=REVISION), str) for file in FILES)


def smollm2_folder() -> Path:
    """Return the folder of the weights (bfloat16) and tokenizer, downloading missing files.

    Raises
    ------
    ModelError
        The model is not cached and cannot be downloaded.
    """
    try:
        return hub_folder(REPOSITORY, REVISION, FILES)
    except NotDownloaded as error:
        raise ModelError(f"model.name = 'smollm2': {error}") from error
