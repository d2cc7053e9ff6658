"""The data bindings of this process. They are empty except on a device."""

from __future__ import annotations

from symphony_fl.config.bindings import Bindings
from symphony_fl.config.options import Recipe
from symphony_fl.config.rows import RowsOptions

_bindings = Bindings()


def set_bindings(bindings: Bindings) -> None:
    """Use `bindings` for every skill that this process builds from now on."""
    global _bindings
    _bindings = bindings


def localize_rows(rows: RowsOptions) -> RowsOptions:
    """Return `rows` with the data, test file and reward functions of the device's owner."""
    return _bindings.apply(rows)


def localize_recipe(recipe: Recipe) -> Recipe:
    """Return `recipe` with localized rows. The result holds private paths: never send, store or hash it."""
    tasks = recipe.tasks.model_copy(update={"rows": [localize_rows(rows) for rows in recipe.tasks.rows]})
    return recipe.model_copy(update={"tasks": tasks})
