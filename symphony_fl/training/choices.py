"""Planned values with their reasons."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Any, NamedTuple

REMOVED = object()
"""The value of a choice that leaves a whole section at a plain recipe's default."""


class Choice(NamedTuple):
    """A default of the option with a dotted `key`. `origin` names its preset or adjustment."""

    key: str
    value: Any
    reason: str
    origin: str = ""


class ExplainedValues(dict[str, Any]):
    """The nested values of some choices, which remember them. `Source.choose_defaults` may return these."""

    def __init__(self, choices: Iterable[Choice]) -> None:
        super().__init__()
        self.choices = {choice.key: choice for choice in choices}
        for choice in self.choices.values():
            *sections, name = choice.key.split(".")
            inner: dict[str, Any] = self
            for section in sections:
                inner = inner.setdefault(section, {})
            inner[name] = choice.value


def list_choices(values: Mapping[str, Any], reason: str) -> Iterator[Choice]:
    """Yield nested values as choices. Those without a reason of their own get this one."""
    known = values.choices if isinstance(values, ExplainedValues) else {}
    for key, value in _flatten(values, ""):
        if key in known and known[key].value == value:
            yield known[key]
        else:
            yield Choice(key, value, reason)


def _flatten(values: Mapping[str, Any], prefix: str) -> Iterator[tuple[str, Any]]:
    """Yield dotted keys with their values. A component's name comes first, since changing it drops its options."""
    for key in sorted(values, key=lambda key: key != "name"):
        if isinstance(values[key], Mapping):
            yield from _flatten(values[key], f"{prefix}{key}.")
        else:
            yield prefix + key, values[key]
