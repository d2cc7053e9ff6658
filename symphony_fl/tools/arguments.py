"""The arguments that a row gives to an environment's `reset`."""

from __future__ import annotations

import inspect
from collections.abc import Callable, Collection, Mapping
from typing import Any, get_type_hints

from pydantic import TypeAdapter, ValidationError

from symphony_fl.data.names import normalize_name

_CONVERTED = (int, float, bool, int | None, float | None, bool | None)


def match_name(text: str, names: Collection[str]) -> str:
    """Return the name that differs from `text` only in case and separators, or else `text`."""
    matches = (name for name in names if normalize_name(name) == normalize_name(text))
    return text if text in names else next(matches, text)


def get_cell(row: Mapping[str, Any], name: str) -> Any:
    """Return the value in the column that matches `name`, or None."""
    return row.get(match_name(name, row))


class ResetArguments:
    """The parameters of a `reset`. It receives the column `hidden` only if it names it."""

    def __init__(self, reset: Callable[..., Any], hidden: str) -> None:
        parameters = inspect.signature(reset).parameters.values()
        self._named = [one for one in parameters if one.kind not in (one.VAR_KEYWORD, one.VAR_POSITIONAL)]
        self._takes_all = any(one.kind is one.VAR_KEYWORD for one in parameters)
        self._hidden = hidden
        try:
            hints = get_type_hints(reset)
        except NameError, TypeError:  # a name that only type checkers import, or not a function
            hints = {}
        self._types = {name: TypeAdapter(hint) for name, hint in hints.items() if hint in _CONVERTED}

    def bind(self, row: Mapping[str, Any], *, pads: bool) -> dict[str, Any]:
        """Return the keyword arguments. With `pads`, a missing column is None. Raises ValueError."""
        values = {}
        rest = dict(row)
        for parameter in self._named:
            if (column := match_name(name := parameter.name, rest)) in rest:
                values[name] = self._convert(name, rest.pop(column))
            elif parameter.default is parameter.empty:
                if not pads:
                    raise ValueError(
                        f"reset needs the column {name!r}; the columns are {', '.join(row):.300}"
                    )
                values[name] = None
        rest.pop(match_name(self._hidden, rest), None)
        return values | rest if self._takes_all else values

    def _convert(self, name: str, value: Any) -> Any:
        """Return text as the number or truth value that the parameter's type hint asks for; a blank as None."""
        if not isinstance(value, str) or name not in self._types:
            return value
        try:
            return self._types[name].validate_python(value) if value.strip() else None
        except ValidationError as error:
            raise ValueError(
                f"reset cannot take {value!r:.60} as {name!r}: {error.errors()[0]['msg']}"
            ) from None
