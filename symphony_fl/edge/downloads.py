"""The download of a device's models before it joins a network, so that no handshake waits for them."""

from __future__ import annotations

from collections.abc import Callable, Iterable

from symphony_fl.learning.model.download import download_weights
from symphony_fl.learning.model.memory_budget import ModelShape
from symphony_fl.learning.model.model_check import ModelError, is_hub_model
from symphony_fl.learning.model.model_metadata import read_model_metadata
from symphony_fl.learning.model.modules.hub import check_hub_model
from symphony_fl.storage.private import EdgeError


def download_models(entries: Iterable[str], budget: int, say: Callable[[str], None]) -> None:
    """Download the Hugging Face models among the given NAME or NAME@REVISION strings, and skip other names.

    A failed download is only a warning to `say`, which also receives the progress.

    Raises
    ------
    EdgeError
        A model cannot fit `budget` bytes of memory under any recipe.
    """
    for entry in entries:
        name, _, revision = entry.partition("@")
        if not (name == "smollm2" or is_hub_model(name)):
            continue
        try:
            check_hub_model(name, revision)
            if (needed := _estimate_smallest_size(name, revision)) > budget:
                raise EdgeError(
                    f"{entry}: needs {needed / 1e9:.1f} GB even in 4 bit, but this device has "
                    f"{budget / 1e9:.1f} GB; `symphony doctor` lists the model sizes that fit"
                )
            download_weights(name, revision, say)
        except ModelError as error:  # a run may never use it, or the hub may be back by then
            say(f"warning: {entry} was not downloaded: {error}")


def _estimate_smallest_size(name: str, revision: str) -> int:
    """Return the bytes of memory that a model's weights need with 4-bit quantization; 0 if unknown."""
    metadata = read_model_metadata(name, revision)
    if metadata is None:
        return 0
    return ModelShape.from_config(
        metadata.config,
        parameters=metadata.parameters,
        unquantized_parameters=metadata.unquantized_parameters,
        dtype="bfloat16",
        quantization="nf4",
    ).resident_bytes
