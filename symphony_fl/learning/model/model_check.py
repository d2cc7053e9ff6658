"""Validation of model and adapter settings before anything is loaded. Imports neither torch nor transformers."""

from __future__ import annotations

import importlib.util
import os
import re
from collections.abc import Sequence
from pathlib import Path

from symphony_fl import registry
from symphony_fl.learning.model.hardware import probe_hardware

QUANTIZATIONS = ("none", "nf4")
DTYPES = ("float32", "bfloat16", "float16")
KINDS = ("lora", "lora_fa", "lora_sb", "cores")
CORED_KINDS = ("lora_sb", "cores")
CORE_ASPECT = 2.5  # inputs of one of `cores` per output; a layer needs more directions to read than to write
PLAIN_RANK = 8  # of the LoRA adapters that serve a run of `cores`
ALL_LINEAR = "all-linear"
_SCALES = (1e-4, 1e4)  # bounds of alpha / r; far beyond them nothing is learnt, or float32 overflows

_TOKENIZERS = ("tokenizer.json", "*.model", "vocab*", "*.tiktoken", "tekken.json")
_REVISION = re.compile(r"\w[\w./+-]{0,199}")
_HUB_NAME = re.compile(r"[A-Za-z0-9][\w.-]*(/[\w.-]+)?")


class ModelError(ValueError):
    """A model cannot be used. The message names the field, its value and the allowed values."""


def check_model(name: str, quantization: str = "none", revision: str = "") -> None:
    """Validate a model's name, revision and quantization, and check that its folder and packages exist.

    This does not ask the Hugging Face hub whether a name exists.

    Raises
    ------
    ModelError
        A setting is invalid. The message names the field, its value and the allowed values.
    """
    check_quantization(quantization)
    if revision and not is_hub_model(name):
        raise ModelError(
            f"model.revision = {revision!r}: applies only to a Hugging Face name (owner/model), "
            f"not to model.name = {name!r}; remove it"
        )
    if revision and (not _REVISION.fullmatch(revision) or ".." in revision):
        raise ModelError(f"model.revision = {revision!r}: must be a branch, a tag or a commit hash")
    if name == "smollm2" or name in registry.items("models"):
        return
    if looks_like_folder(name):
        _check_folder(name)
    elif _HUB_NAME.fullmatch(name) is None:
        raise ModelError(
            f"model.name = {name!r}: must be tiny, smollm2, a Hugging Face name (owner/model) or a folder"
        )


def choose_plain_rank(kind: str, rank: int) -> int:
    """Return the rank of the starter and the writer for an adapter."""
    return min(PLAIN_RANK, rank // 2) if kind == "cores" else rank


def is_hub_model(name: str) -> bool:
    """Return whether a name denotes a Hugging Face model, not a built-in model, a plug-in's model or a folder."""
    return name not in ("smollm2", *registry.items("models")) and not looks_like_folder(name)


def get_plugin_folder(name: str) -> str:
    """Return a plug-in model's folder or hub name from its registered function. Raises `ModelError` on failure."""
    locate, provider = registry.items("models")[name]
    try:
        source = os.path.expanduser(locate())
        if looks_like_folder(source):
            _check_folder(source)
    except Exception as error:  # the plug-in's own code
        raise ModelError(
            f"model.name = {name!r}: its plug-in ({provider}) gave no model folder: {type(error).__name__}: {error}"
        ) from error
    return str(source)


def chosen_device(device: str) -> str:
    """Resolve a recipe's device. ``auto`` selects the accelerator with the most free memory, or else the CPU."""
    if device != "auto":
        return device
    return next((accelerator.device for accelerator in probe_hardware().select(device)), "cpu")


def check_quantization(quantization: str) -> None:
    """Reject an unknown quantization, or one whose library is missing.

    `quantization.probe` tests its arithmetic on this hardware when a model is loaded.
    """
    if quantization not in QUANTIZATIONS:
        raise ModelError(f"model.quantization = {quantization!r}: unknown; known: {', '.join(QUANTIZATIONS)}")
    if quantization == "none":
        return
    if importlib.util.find_spec("bitsandbytes") is None:
        raise ModelError(
            f"model.quantization = {quantization!r}: needs bitsandbytes; pip install bitsandbytes"
        )


def check_adapter(kind: str, rank: int, alpha: float, targets: str | Sequence[str]) -> None:
    """Validate the model-independent adapter settings. The targets are matched to layers when it is attached.

    Raises
    ------
    ModelError
        A setting is invalid. The message names the field, its value and the allowed values.
    """
    if kind not in KINDS:
        raise ModelError(f"adapter.kind = {kind!r}: unknown; known: {', '.join(KINDS)}")
    if rank < 1:
        raise ModelError(f"adapter.rank = {rank}: must be at least 1")
    if not _SCALES[0] <= alpha / rank <= _SCALES[1]:  # also rejects NaN
        low, high = (f"{scale * rank:g}" for scale in _SCALES)
        raise ModelError(f"adapter.alpha = {alpha}: must be {low} to {high} for rank {rank}")
    names = [targets] if isinstance(targets, str) else list(targets)
    if not names or not all(names):
        raise ModelError(f"adapter.targets = {names}: must be [all-linear] or names of layers")
    if len(set(names)) != len(names) or (ALL_LINEAR in names and len(names) > 1):
        raise ModelError(
            f"adapter.targets = {names}: must be [all-linear] alone, or layer names without duplicates"
        )


def looks_like_folder(name: str) -> bool:
    """Return whether `name` denotes a folder: it exists, or cannot be a Hugging Face name (owner/model)."""
    if not name:
        return False
    return (
        name.startswith(("/", ".", "~")) or name.count("/") > 1 or name.endswith("/") or Path(name).is_dir()
    )


def _check_folder(name: str) -> None:
    """Raise `ModelError` unless the folder holds a config.json, safetensors weights and a tokenizer."""
    folder = Path(name).expanduser()
    if not folder.is_dir():
        raise ModelError(f"model.name = {name!r}: no such folder")
    if not (folder / "config.json").is_file():
        raise ModelError(f"model.name = {name!r}: not a model folder (no config.json in it)")
    if not any(folder.glob("*.safetensors")):  # *.bin files are pickles, which can run arbitrary code
        raise ModelError(f"model.name = {name!r}: contains no weights (*.safetensors)")
    if not any(path for pattern in _TOKENIZERS for path in folder.glob(pattern)):
        raise ModelError(f"model.name = {name!r}: contains no tokenizer (tokenizer.json)")
