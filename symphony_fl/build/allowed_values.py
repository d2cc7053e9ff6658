"""Validation of a recipe against a table of the values that one component supports."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NoReturn

from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError

AllowedValues = Mapping[str, tuple[tuple[object, ...], str]]
"""The allowed values of each dotted key, and the reason for the restriction."""


def reject_value(strategy: str, field: str, value: object, allowed: str) -> NoReturn:
    """Raise RecipeError with the message "FIELD = VALUE: must be ALLOWED (strategy STRATEGY)"."""
    raise RecipeError(f"{field} = {value!r}: must be {allowed} (strategy {strategy!r})")


def check_allowed_values(recipe: Recipe, table: AllowedValues, component: str) -> None:
    """Raise RecipeError for the first dotted key in `table` whose value in the recipe is not an allowed one.

    The message names `component` as the cause of the restriction. Keys that the recipe's components lack are skipped.
    """
    for field, (allowed, reason) in table.items():
        value: object = recipe
        for name in field.split("."):
            value = getattr(value, name, None)
        if value is not None and value not in allowed:
            raise RecipeError(
                f"{field.removesuffix('.name')} = {value!r}: must be {' or '.join(map(repr, allowed))} "
                f"for {component}; {reason}"
            )
