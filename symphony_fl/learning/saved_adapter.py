"""Adapters on disk, in peft's format, as the flat vector that policies take."""

from __future__ import annotations

import json
from pathlib import Path

import numpy as np

from symphony_fl.exchange.flat import Layout
from symphony_fl.learning.model.model_check import ModelError
from symphony_fl.storage.adapter_files import CONFIG, WEIGHTS, adapters_in
from symphony_fl.storage.bases import CORES

__all__ = ["CONFIG", "WEIGHTS", "adapters_in", "load_adapter", "read_base_name", "saved_settings"]

_DTYPES = {"F16": "<f2", "F32": "<f4", "F64": "<f8"}


def saved_settings(folder: Path) -> tuple[int, float, tuple[str, ...]]:
    """Return the rank, alpha and target modules of the adapter in this folder."""
    saved = json.loads((folder / CONFIG).read_text(encoding="utf-8"))
    return saved["r"], saved["lora_alpha"], tuple(saved["target_modules"])


def read_base_name(folder: Path) -> str:
    """Return the folder or hub name of the model that the adapter in this folder names; empty if it names none."""
    return str(json.loads((folder / CONFIG).read_bytes()).get("base_model_name_or_path") or "")


def load_adapter(folder: Path, layout: Layout) -> np.ndarray:
    """Load the adapter in this folder as float32 [P].

    Raises
    ------
    ModelError
        It has other parameters than the layout, or values that are not finite.
    """
    tensors = _read_tensors(folder / (CORES if layout.names[0].endswith(".core") else WEIGHTS))
    shapes = {name: tensor.shape for name, tensor in tensors.items()}
    wanted = dict(zip(layout.names, layout.shapes, strict=True))
    if shapes != wanted:
        odd = next(
            name for name in sorted(shapes.keys() | wanted.keys()) if shapes.get(name) != wanted.get(name)
        )
        raise ModelError(
            f"{folder}: {odd} is {list(shapes.get(odd, ()))}, the recipe's model and adapter have "
            f"{list(wanted.get(odd, ()))}; check that model.name and adapter.targets are those it was trained with"
        )
    vector = np.concatenate([np.ravel(tensors[name]).astype(np.float32) for name in layout.names])
    if not np.isfinite(vector).all():
        raise ModelError(f"{folder}: contains values that are not finite")
    return vector


def _read_tensors(file: Path) -> dict[str, np.ndarray]:
    """Read a safetensors file without torch, widening bfloat16 to float32.

    Raises ModelError if the file is corrupt or a tensor is not a float of 16, 32 or 64 bits.
    """
    from safetensors import SafetensorError, deserialize

    try:
        entries = deserialize(file.read_bytes())  # type: ignore[no-untyped-call]
    except SafetensorError as error:
        raise ModelError(f"{file}: unreadable: {error}") from None
    tensors = {}
    for name, entry in entries:
        values = decode_floats(entry["data"], entry["dtype"])
        if values is None:
            raise ModelError(f"{file}: {name} is {entry['dtype']}; save it as float32, bfloat16 or float16")
        tensors[name] = values.reshape(entry["shape"])
    return tensors


def decode_floats(data: bytes, dtype: str) -> np.ndarray | None:
    """Decode the bytes of a safetensors type; None unless it is a float of 16, 32 or 64 bits."""
    if dtype == "BF16":  # the upper half of a float32; NumPy has no such type
        return (np.frombuffer(data, "<u2").astype(np.uint32) << 16).view(np.float32)
    return np.frombuffer(data, _DTYPES[dtype]) if dtype in _DTYPES else None
