"""Detection of recipe files and overrides that were written for release 0.1.

Such a layer is read together with all layers below it under that release's rules, so `extends: default` refers to the
`default` of 0.1. A layer that is valid in both formats has the current meaning.
"""

from __future__ import annotations

import warnings
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import yaml
from pydantic import ValidationError

from symphony_fl.config.layers import Layer, merged, named, typed
from symphony_fl.config.legacy import (
    RENAMED,
    Settings,
    convert_value,
    flatten_sections,
    get_defaults,
    is_stored_legacy,
    read_release,
    translate_settings,
)
from symphony_fl.config.options import Recipe

FORMATS = ("0.1", "0.2")
# Bundled recipes whose meaning changed in 0.2.
CHANGED = {
    **dict.fromkeys(("default", "gsm8k", "hotpotqa", "nq", "text2sql"), "self-play"),
    **dict.fromkeys(
        ("tinyllama", "phi2", "mistral7b", "smollm2", "selfplay_smollm2"), "the epidemic exchange"
    ),
    "selfplay": "a longer bootstrap",
}


class RecipeWarning(FutureWarning):
    """A recipe uses the deprecated format of release 0.1, or its format is ambiguous."""


def translate_layers(layers: Sequence[Layer], source: str) -> list[Layer]:
    """Return the layers (files and overrides, the base first) with those in the format of 0.1 translated.

    Emits a RecipeWarning that names `source` if a layer is translated or ambiguous. Raises ValueError for an invalid
    value.
    """
    layers = list(map(_extract_format, layers))
    if layers[0].original and any(
        flatten_sections(layer.values).keys() & RENAMED.keys() for layer in layers[1:]
    ):
        layers = [Layer(layers[0].original, layers[0].folder), *layers[1:]]
    first = sum(layer.bundled for layer in layers)
    parent = layers[first - 1].values["name"] if first else ""
    settings: Settings = {}
    remainder: dict[str, Any] = {}
    end = first
    is_legacy = False
    while end < len(layers) and not remainder and layers[end].format != "0.2":
        old, new = _split_layer(layers[end].values)
        marked = _is_marked(layers, end, old)
        if new and not marked:
            break
        settings = settings | old
        remainder = new
        end = end + 1
        is_legacy = is_legacy or marked
    if parent and parent not in read_release()["recipes"]:
        end = first
        is_legacy = False
    if any(layer.format == "0.1" for layer in layers[end:]):
        raise ValueError("format = 0.1: cannot extend a recipe in a newer format")
    files = [layer for layer in layers if layer.file]
    if not is_legacy and first < len(files) <= end:
        is_legacy = _compare_meanings(files, source, parent)
    if not is_legacy:
        return list(layers)
    inherited = _resolve_bundled(parent)
    values = translate_settings(inherited | settings)
    if is_stored_legacy(layers[0].values):
        inherited = flatten_sections(layers[0].values)
        settings = {key: value for key, value in settings.items() if value != inherited[key]}
    _warn(_describe_translation(source, parent, inherited, settings))
    folder = layers[end - 1].folder
    return [Layer(values, folder, bundled=True), Layer(remainder, folder), *layers[end:]]


def _compare_meanings(files: Sequence[Layer], source: str, parent: str) -> bool:
    """Return whether only release 0.1 accepts the files' keys. Warn if both formats do, with different meanings.

    `source` names the recipe in the warning; `parent` is the bundled recipe that it extends, or "".
    """
    settings = _resolve_bundled(parent)
    values: dict[str, Any] = {}
    try:
        for layer in files:
            settings |= {} if layer.bundled else flatten_sections(layer.values)
            values = merged(Recipe, values, layer.values)
        old = translate_settings(settings)
        new = Recipe.model_validate(typed(Recipe, values)).model_dump()
    except ValidationError as error:
        return all(problem["type"] == "extra_forbidden" for problem in error.errors())
    except ValueError:  # reported when the recipe is built
        return False
    if changed := [key for key in new if key != "description" and new[key] != old[key]]:
        cause = f" {parent!r} uses {CHANGED[parent]} since release 0.2." if parent in CHANGED else ""
        _warn(
            f"recipe {source!r} had other settings for {', '.join(changed)} in release 0.1.{cause} "
            "Add `format: 0.1` for the former meaning, or `format: 0.2` to silence this warning."
        )
    return False


def _split_layer(values: Mapping[str, Any]) -> tuple[Settings, dict[str, Any]]:
    """Split a layer's values into the flat dotted settings that release 0.1 had and a nested dict of the others."""
    old: Settings = {}
    new: dict[str, Any] = {}
    for key, value in flatten_sections(values).items():
        section, _, name = key.partition(".")
        if key in get_defaults() and section in values and not _is_mapping(value):
            old[key] = value
        elif key in values:
            new[key] = value
        else:
            new.setdefault(section, {})[name] = value
    return old, new


def _extract_format(layer: Layer) -> Layer:
    """Return the layer with its `format` key moved into the field of that name. Raises ValueError if unknown."""
    if "format" not in layer.values:
        return layer
    values = dict(layer.values)
    format = str(values.pop("format"))
    if format not in FORMATS:
        raise ValueError(
            f"format = {format!r:.40}: must be {' or '.join(FORMATS)}; upgrade symphony-fl to read a newer one"
        )
    return layer._replace(values=values, format=format)


def _is_mapping(value: Any) -> bool:
    """Return whether a value is a mapping, or an override string that spells one as "{...}"."""
    return isinstance(value, Mapping) or (isinstance(value, str) and value.startswith("{"))


def _is_marked(layers: Sequence[Layer], index: int, old: Settings) -> bool:
    """Return whether `layers[index]` can only have been written for release 0.1. `old` are its keys that 0.1 had."""
    layer = layers[index]
    if layer.format == "0.1" or old.keys() & RENAMED.keys():
        return True
    if "memory.capacity" in old and "memory.name" not in flatten_sections(layer.values):
        memories = [named(below.values.get("memory")) for below in layers[:index]]
        has_memory = any(isinstance(memory, Mapping) and "name" in memory for memory in memories)
        if not has_memory or str(old["memory.capacity"]) == "0":
            return True
    return layer.file is not None and layers[0].bundled and _is_released_copy(layer, layers[0].folder)


def _is_released_copy(layer: Layer, bundled: Path) -> bool:
    """Return whether a file copies a bundled recipe of 0.1, or lies in a copy of that release's recipe directory.

    `bundled` is the directory of today's bundled recipes; a copy that equals today's version does not count by itself.
    """
    recipes = read_release()["recipes"]
    for name, values in recipes.items():
        if values["description"] == layer.values.get("description"):
            assert layer.file is not None
            if _read_yaml(layer.file) == values != _read_yaml(bundled / f"{name}.yaml"):
                return True
            return bool(_read_yaml(layer.folder / "default.yaml") == recipes["default"])
    return False


def _read_yaml(path: Path) -> Any:
    """Return a file's parsed YAML; None if it is unreadable or invalid."""
    with suppress(OSError, yaml.YAMLError):
        return yaml.safe_load(path.read_bytes())
    return None


def _resolve_bundled(name: str) -> Settings:
    """Return the flat settings of release 0.1's bundled recipe `name`, including inherited ones; empty for ""."""
    if not name:
        return {}
    settings = flatten_sections(read_release()["recipes"][name])
    return _resolve_bundled(settings.pop("extends", "")) | settings | {"name": name}


def _describe_translation(source: str, parent: str, inherited: Settings, settings: Settings) -> str:
    """Return the deprecation warning for the 0.1 recipe `source`, listing its renamed and ineffective `settings`.

    `parent` is the bundled recipe that it extends, and `inherited` are that recipe's settings.
    """
    parts = [f"recipe {source!r} uses the deprecated format of release 0.1."]
    if parent in CHANGED:
        parts.append(f"{parent!r} keeps its meaning of that release, without {CHANGED[parent]}.")
    if renamed := [f"{key} -> {RENAMED[key]}" for key in settings if key in RENAMED]:
        parts.append(f"Renamed: {', '.join(renamed)}.")
    values = translate_settings(inherited | settings)
    before = get_defaults() | inherited
    ignored = []
    for key, value in settings.items():
        if convert_value(key, value) != before[key]:
            with suppress(ValueError):
                if translate_settings(inherited | settings | {key: before[key]}) == values:
                    ignored.append(key)
    if ignored:
        parts.append(f"Without effect: {', '.join(ignored)}.")
    return " ".join([*parts, "See docs/upgrading.md."])


def _warn(message: str) -> None:
    """Issue a `RecipeWarning` from a fixed location, so that repeated loads show each message once."""
    warnings.warn(message, RecipeWarning, stacklevel=1)  # one location, so that repeated loads warn once
