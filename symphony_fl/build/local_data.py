"""The data bindings of this process. They are empty except on a device."""

from __future__ import annotations

from symphony_fl.config.bindings import Bindings
from symphony_fl.config.options import Recipe
from symphony_fl.config.rows import RowsOptions

_bindings = Bindings()


def set_bindings(bindings: Bindings) -> None:
    """Set the device owner's data and reward functions, which replace a recipe's in this process from now on."""
    global _bindings
    _bindings = bindings


def localize_rows(rows: RowsOptions) -> RowsOptions:
    """Return `rows` with the data and reward functions that the device's owner bound to it; unchanged elsewhere."""
    return _bindings.apply(rows)


def localize_recipe(recipe: Recipe) -> Recipe:
    """Return `recipe` with the device owner's data in `tasks.rows`. Never send, store or hash these private paths."""
    tasks = recipe.tasks.model_copy(update={"rows": [localize_rows(rows) for rows in recipe.tasks.rows]})
    return recipe.model_copy(update={"tasks": tasks})
