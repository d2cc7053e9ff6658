"""The base model of release 0.1's `smollm2` runs, which was converted from a 4-bit GGUF file."""

from __future__ import annotations

from pathlib import Path

from symphony_fl.registry import ModelSpec, register

CONVERTED_SMOLLM2 = "smollm2-gguf"


def locate_converted_smollm2() -> Path:
    """Return the converted weights. Their runs cannot use the hub's."""
    from symphony_fl.learning.model.model_cache import models_folder
    from symphony_fl.learning.model.model_check import ModelError

    folders = [folder for folder in models_folder().glob("smollm2-*") if folder.is_dir()]
    if len(folders) != 1:
        raise ModelError(
            f"expected one folder smollm2-* of release 0.1 in {models_folder()}, found {len(folders)}; "
            "copy it from the machine that trained the run"
        )
    return folders[0]


def register_converted_smollm2() -> None:
    """Register the model under the name that translated recipes give it."""
    register("models", ModelSpec(locate_converted_smollm2, parameters=134_515_008), name=CONVERTED_SMOLLM2)
