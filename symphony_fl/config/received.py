"""Strict parsing of recipes received as JSON: every field is explicit, and nothing is interpolated.

A file may leave keys out, write a value in several ways and refer to the environment. Its author's machine resolves
all that before the recipe travels. So a value from the network has exactly its field's type: true is not a number, 1 is
not 1.0, "1" is not 1. Every field is there once, and text is short, printable, and contains no references.
The exceptions are added options (`stored/added_options.py`) and the prompt texts in `FREE_TEXTS`.
"""

from __future__ import annotations

import json
import math
import re
from typing import Any, get_args, get_origin

from pydantic import ValidationError

from symphony_fl.config.explain import explain, shown
from symphony_fl.config.layers import chosen, is_section
from symphony_fl.config.option import Options
from symphony_fl.stored.added_options import fill_added_options
from symphony_fl.stored.recipes import upgrade_recipe

MAX_TEXT = 1 << 20  # characters of a whole text
MAX_STRING = 1000  # characters of one value
MAX_ITEMS = 100_000  # of one list
MAX_DIGITS = 16  # of an integer
INTEGER_LIMIT = 1 << 53  # beyond it, JSON's readers differ
MAX_PROMPT = 20_000  # characters of a system prompt or template

# Options that hold text from a user's prompts or data, and their maximum lengths.
FREE_TEXTS = {
    "tasks.system": MAX_PROMPT,
    "tasks.rows.template": MAX_PROMPT,
    **{
        f"tasks.rows.{name}": MAX_STRING
        for name in ("stop", "labels", "kinds", "prompt", "answer", "partition_by")
    },
}
_CONTROL = re.compile(r"[\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\ud800-\udfff]")


class NotPlainError(ValueError):
    """Received text is invalid. The message names the field and its constraint, and quotes only the input."""


def read_plain[T: Options](text: str, schema: type[T]) -> T:
    """Parse JSON into an instance of `schema`.

    Raises
    ------
    NotPlainError
        The text is too long, is not JSON, misses a field, has one too many or one twice, or holds a value of another
        type, one that is not finite, or one out of bounds.
    """
    if len(text) > MAX_TEXT:
        raise NotPlainError(f"{len(text)} characters exceed the limit of {MAX_TEXT}")
    try:
        values = json.loads(
            text, object_pairs_hook=_reject_duplicates, parse_int=_parse_integer, parse_constant=float
        )
        _check_plain(values, "")
    except json.JSONDecodeError as error:
        raise NotPlainError(f"not JSON ({error})") from None
    except RecursionError:
        raise NotPlainError("not JSON (nested too deeply)") from None
    if isinstance(values, dict) and "version" in schema.model_fields:
        try:
            values = upgrade_recipe(values)
            values.setdefault("stored_identity", "")
        except ValueError as error:
            raise NotPlainError(str(error)) from None
    fill_added_options(schema, values)
    _check_complete(schema, values, "")
    try:
        return schema.model_validate(values)
    except ValidationError as error:
        raise NotPlainError(explain(error, schema, values)) from None


def plugins_of(text: str) -> list[str]:
    """Return the `plugins` list of a recipe's JSON without validating the rest; empty if the text is malformed."""
    if len(text) > MAX_TEXT:
        return []
    try:
        values = json.loads(text, parse_int=_parse_integer)
    except ValueError, RecursionError:
        return []  # `read_plain` rejects it later
    entries = values.get("plugins") if isinstance(values, dict) else None
    return [entry for entry in entries if isinstance(entry, str)] if isinstance(entries, list) else []


def check_text(value: str, where: str) -> str:
    """Return `value` if a received recipe may contain it under the dotted key `where`.

    The prompt texts in `FREE_TEXTS` may span lines and contain `${`.

    Raises
    ------
    NotPlainError
        It is too long, not printable, or refers to something: `${...}`, or `???` for a value to come.
    """
    limit = FREE_TEXTS.get(where, MAX_STRING)
    if len(value) > limit:
        raise NotPlainError(f"{where}: {len(value)} characters exceed the limit of {limit}")
    if where in FREE_TEXTS:
        if control := _CONTROL.search(value):
            raise NotPlainError(f"{where} = {shown(value)}: must not contain the character {control[0]!r}")
        return value
    if not value.isprintable():
        raise NotPlainError(f"{where} = {shown(value)}: must be a single line of printable text")
    if "${" in value or value == "???":
        raise NotPlainError(f"{where} = {shown(value)}: must be plain text, without ${{...}} or ???")
    return value


def _check_plain(value: Any, where: str) -> None:
    """Raise NotPlainError if parsed JSON holds an invalid string, a huge list or integer, or a non-finite float.

    `where` is the dotted path of `value`.
    """
    if isinstance(value, dict):
        for name, inner in value.items():
            _check_plain(inner, f"{where}.{name}" if where else name)
    elif isinstance(value, list):
        if len(value) > MAX_ITEMS:
            raise NotPlainError(f"{where} = {shown(value)}: must be a list of at most {MAX_ITEMS} items")
        for inner in value:
            _check_plain(inner, where)
    elif isinstance(value, str):
        check_text(value, where)
    elif type(value) is int and abs(value) >= INTEGER_LIMIT:
        raise NotPlainError(f"{where} = {value}: must be below 2**53")
    elif isinstance(value, float) and not math.isfinite(value):
        raise NotPlainError(f"{where} = {value}: must be finite")


def _check_complete(schema: type[Options], values: Any, prefix: str) -> None:
    """Check that every field is present, and that floats are written as floats."""
    if not isinstance(values, dict):
        return  # schema validation rejects it later
    for name, field in schema.model_fields.items():
        where = f"{prefix}{name}"
        if name not in values:
            raise NotPlainError(f"{where}: missing; a serialized recipe must include every option")
        value = values[name]
        mark = chosen(field)
        if mark is not None:
            try:
                inner = mark.options_of(value["name"])
            except KeyError, TypeError:
                continue
            _check_complete(inner, value, f"{where}.")
        elif is_section(field.annotation):
            _check_complete(field.annotation, value, f"{where}.")
        else:
            _check_floats(field.annotation, value, where)


def _check_floats(kind: Any, value: Any, where: str) -> None:
    """Raise NotPlainError if a value annotated (`kind`) as float has another type, such as 1 for 1.0.

    Lists are checked item by item, and sections with `_check_complete`.
    """
    if get_origin(kind) is list and isinstance(value, list):
        for item in value:
            _check_floats(get_args(kind)[0], item, where)
    elif is_section(kind):
        _check_complete(kind, value, f"{where}.")
    elif kind is float and type(value) is not float:
        raise NotPlainError(f"{where} = {shown(value)}: must be a floating-point number, such as 1.0")


def _reject_duplicates(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Build a JSON object from its pairs. Raises NotPlainError for a repeated key."""
    values: dict[str, Any] = {}
    for name, value in pairs:
        if name in values:
            raise NotPlainError(f"{shown(name)}: duplicate key")
        values[name] = value
    return values


def _parse_integer(digits: str) -> int:
    """Parse a JSON integer. Raises NotPlainError above `MAX_DIGITS` digits."""
    if len(digits.lstrip("-")) > MAX_DIGITS:
        raise NotPlainError(f"a number has {len(digits)} digits; the limit is {MAX_DIGITS}")
    return int(digits)
