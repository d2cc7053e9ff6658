"""A plan in progress: defaults with their reasons, below the user's overrides.

Restating a planned value must change nothing. A decision therefore reads `recipe`, or asks whether the user `departs`
from a default, and never whether a key was typed.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import Any

from symphony_fl.build.sources import Values
from symphony_fl.config.layers import merged
from symphony_fl.config.options import Recipe
from symphony_fl.config.recipe import RecipeError, build_recipe
from symphony_fl.training.choices import REMOVED, Choice, ExplainedValues


@dataclass(frozen=True)
class Draft:
    """The defaults so far as nested `values`, the `overrides` above them, and the last choice of each key."""

    values: Values
    overrides: Sequence[str]
    choices: Mapping[str, Choice] = field(default_factory=dict)

    @cached_property
    def recipe(self) -> Recipe:
        """The recipe of the defaults and the overrides. Raises RecipeError."""
        return build_recipe(self.values, self.overrides)

    def apply(self, choices: Iterable[Choice], origin: str = "") -> Draft:
        """Return the draft with further defaults. `origin` is that of the choices without one."""
        values = self.values
        recorded = dict(self.choices)
        for choice in choices:
            if choice.value is REMOVED:
                values = {key: value for key, value in values.items() if key != choice.key}
                recorded = {key: one for key, one in recorded.items() if not _is_within(key, choice.key)}
            else:
                values = merged(Recipe, values, ExplainedValues([choice]))
            recorded[choice.key] = choice._replace(origin=choice.origin or origin)
        return Draft(values, self.overrides, recorded)

    def ignore(self, *keys: str) -> Draft:
        """Return the draft without the overrides of these options or sections."""
        others = [item for item in self.overrides if not _is_within(item.partition("=")[0], *keys)]
        return self if len(others) == len(self.overrides) else replace(self, overrides=others)

    def departs(self, *keys: str) -> bool:
        """Return whether the overrides give one of these options or sections another value than the defaults."""
        plain = self.ignore(*keys)
        if plain is self:
            return False
        try:
            return self.recipe != plain.recipe
        except RecipeError:  # an override belongs to another component
            return True

    def explain(self) -> list[str]:
        """Return lines with the value, origin and reason of each planned or overridden option."""
        groups: dict[str, list[str]] = {}
        for key, choice in self.choices.items():
            value = _read_option(self.recipe, key)
            is_in_effect = choice.value is REMOVED or value == choice.value
            if is_in_effect and self.ignore(key) is self:
                groups.setdefault(f"{choice.origin}: {choice.reason}", []).append(_format_option(key, value))
        if self.overrides:
            groups["your arguments, and the values that they imply"] = list(self.overrides)
        return [line for title, options in groups.items() for line in (title, f"  {' '.join(options)}")]


def _is_within(key: str, *sections: str) -> bool:
    """Return whether a dotted key is one of these, or an option below one."""
    return any(f"{key}.".startswith(f"{section}.") for section in sections)


def _read_option(recipe: Recipe, key: str) -> Any:
    """Return an option's value or a component's name; None if the recipe's components lack it."""
    value: Any = recipe
    for name in key.split("."):
        value = getattr(value, name, None)
    return getattr(value, "name", value)


def _format_option(key: str, value: object) -> str:
    """Return an option as an override, with free text quoted and shortened."""
    if isinstance(value, bool):
        return f"{key}={str(value).lower()}"
    return f"{key}={value}" if str(value).isidentifier() else f"{key}={value!r:.80}"
