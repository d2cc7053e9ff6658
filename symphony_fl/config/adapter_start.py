"""Rank, alpha and targets of a recipe that starts from a saved adapter (`adapter.start`)."""

from __future__ import annotations

import json
import math
import os
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

from symphony_fl.config.learning import AdapterOptions
from symphony_fl.config.options import Recipe
from symphony_fl.storage.adapter_files import CONFIG, AdapterFileError, adapters_in, read_adapter

_ALL_LINEAR = ["all-linear"]


def resolve_start(recipe: Recipe, layers: Sequence[Mapping[str, Any]]) -> Recipe:
    """Return the recipe with the rank, alpha and targets of the saved adapter that `adapter.start` names.

    `layers` are the user's own files and overrides. Their values must agree with the adapter, whereas those of
    bundled and stored recipes give way. A stored recipe's own `adapter.start` is not read again.

    Raises
    ------
    AdapterFileError
        The adapter is unreadable, unsupported or in conflict with `layers`.
    """
    explicit = {key for layer in layers for key in layer.get("adapter") or ()}
    if "start" not in explicit:
        return recipe
    adapter = recipe.adapter.model_copy(update=_find_changes(recipe.adapter, explicit))
    return recipe.model_copy(update={"adapter": adapter})


def check_start(recipe: Recipe) -> None:
    """Raise `AdapterFileError` if the saved adapter in `adapter.start` has another rank, alpha or targets.

    The server of a network may not have had the adapter. Version 1 runs resume with the settings they ran with.
    """
    if recipe.version > 1:
        _find_changes(recipe.adapter, ("rank", "alpha", "targets", "layers"))


def _find_changes(options: AdapterOptions, explicit: Collection[str]) -> dict[str, Any]:
    """Return the rank, alpha and targets of the adapter at `options.start`, where they differ from `options`.

    The result is empty if `start` is not a path. Raises AdapterFileError if the adapter is unusable, or differs in a
    key that the user set (`explicit`).
    """
    if not options.start.startswith(("/", "~")):
        return {}
    try:
        changes = _compare(options, Path(os.path.expanduser(options.start)), explicit)
    except (AdapterFileError, OSError) as error:
        raise AdapterFileError(f"adapter.start = {options.start!r}: {error}") from None
    for key, value in changes.items():
        if key in explicit:
            raise AdapterFileError(
                f"adapter.{key} = {getattr(options, key)}: the adapter in {options.start} has {value!s:.200}; "
                f"set adapter.{key} to that value or leave it out"
            )
    return changes


def _compare(options: AdapterOptions, start: Path, explicit: Collection[str]) -> dict[str, Any]:
    """Return the rank, alpha and targets of the adapters in `start`, where they differ from `options`.

    `explicit` are the keys that the user set. The result is empty without an adapter. Raises AdapterFileError for a
    pickle, for adapters of different shapes, and for a missing configuration unless alpha is explicit.
    """
    folders = adapters_in(start)
    if not folders:
        if (start / "adapter_model.bin").is_file():
            raise AdapterFileError("adapter_model.bin is a pickle; save the adapter again as safetensors")
        return {}  # it may be on the devices; `check_recipe` rejects it otherwise
    if not (folders[0] / CONFIG).is_file():
        if "alpha" not in explicit:
            raise AdapterFileError(f"no {CONFIG}; restore it, or set adapter.rank, alpha and targets")
        return {}
    saved, *others = set(map(read_adapter, folders))
    if others:
        raise AdapterFileError(f"its agents' adapters differ in shape; name one, such as {folders[0]}")
    changes: dict[str, Any] = {}
    if saved.rank != options.rank:
        changes["rank"] = saved.rank
    if not math.isclose(saved.alpha, options.alpha):
        changes["alpha"] = saved.alpha
    trained = _read_run_adapter(folders[0])
    layers = trained.get("layers", 0)
    if trained and layers != options.layers:
        changes["layers"] = layers
    if options.targets == _ALL_LINEAR:  # only the model can tell; `load_adapter` checks the shapes
        fits = "targets" in explicit or trained.get("targets") == _ALL_LINEAR
    else:
        fits = saved.matches_targets(options.targets)
    if saved.targets and not fits:
        changes["targets"] = list(saved.targets)
    return changes


def _read_run_adapter(adapter: Path) -> dict[str, Any]:
    """Return the `adapter` section of the run that holds this adapter; empty without one."""
    with suppress(OSError, ValueError, LookupError, TypeError):
        if adapter.match("agents/*/adapter"):
            return dict(json.loads((adapter.parents[2] / "recipe.json").read_bytes())["adapter"])
    return {}
