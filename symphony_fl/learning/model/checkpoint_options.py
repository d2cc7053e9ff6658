"""The `model` options that a new run takes from its checkpoint: the commit and the quantization. Imports no torch."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from symphony_fl.learning.model.model_check import ModelError, check_model, is_hub_model
from symphony_fl.learning.model.model_metadata import explain_quantization, read_model_metadata
from symphony_fl.learning.model.modules.hub import CONFIG, check_hub_model, find_snapshot, hub_folder


def infer_model_overrides(name: str, revision: str, quantization: str | None, *, pin: bool) -> list[str]:
    """Return `model.KEY=VALUE` overrides, to be applied after the user's.

    With `pin`, a hub model's branch or tag is replaced by its commit, or by the cached one if the hub does not answer.
    A bitsandbytes 4-bit checkpoint selects nf4. `quantization` is None unless the user set it.

    Raises
    ------
    ModelError
        The model is unavailable, or its quantized weights cannot be loaded with `quantization`.
    """
    check_model(name, "none", revision)
    check_hub_model(name, revision)
    overrides = []
    if pin and is_hub_model(name):
        revision = hub_folder(name, revision or "main", [CONFIG]).name
        overrides.append(f"model.revision={revision}")
    metadata = read_model_metadata(name, revision)
    if metadata is None or not metadata.config.get("quantization_config") or quantization == "nf4":
        return overrides
    if quantization is None and metadata.is_4bit:
        return [*overrides, "model.quantization=nf4"]
    raise ModelError(f"model.name = {name!r}: {explain_quantization(metadata.config)}")


def add_cached_commits(entries: Iterable[str]) -> frozenset[str]:
    """Return the NAME or NAME@REVISION strings, plus NAME@COMMIT for the commit that each has in the hub's cache.

    A device that allows a branch thus accepts a recipe that pins the same files. Makes no request.
    """
    allowed = set(entries)
    for name, _, revision in [entry.partition("@") for entry in allowed]:
        with suppress(ValueError, OSError):  # a malformed name is reported when a recipe uses it
            if is_hub_model(name) and (snapshot := find_snapshot(name, revision, [CONFIG])):
                allowed.add(f"{name}@{snapshot.name}")
    return frozenset(allowed)
