"""The decoder layer of a module or tensor, by its dotted name."""

from __future__ import annotations

from collections.abc import Iterable


def find_layer(name: str) -> int | None:
    """Return the first number in a dotted name; None outside the layers."""
    return next((int(part) for part in name.split(".") if part.isdecimal()), None)


def list_layer_numbers(names: Iterable[str]) -> list[int]:
    """Return the distinct layers of these names, ascending."""
    return sorted({layer for layer in map(find_layer, names) if layer is not None})
