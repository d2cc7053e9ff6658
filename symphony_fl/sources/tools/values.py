"""Plausible arguments from a JSON Schema, with texts from a given source."""

from __future__ import annotations

import math
import random
import re
from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache
from typing import Any

from rstr.xeger import Xeger

from symphony_fl.tools.schemas import Schema, compile_schema, is_nullable, list_alternatives, simplify_schema

DrawText = Callable[[str, Schema], Any]
"""Returns a value for the name and the schema of a parameter that takes free text."""

USUAL_RANGE = 60  # of a number without bounds
MAX_ITEMS = 8
MAX_REPEATS = 8  # of a pattern's `+` and `*`
MAX_COUNTS = 100_000  # the product of a pattern's counts, which bounds its text
_P_OPTIONAL = 0.5  # a model learns to omit rarer arguments, even if the request states them
_P_FURTHER = 0.4  # optional argument; most requests state one or two, and only a single one shows its meaning
_P_BOUND = 0.12  # of a number in a wide, closed range
_P_ROUND = 0.6  # of a multiple of five, in a wide range
_P_FRACTION = 0.3
_P_EXAMPLE = 0.5
_P_NULL = 0.25  # of a required value that allows it
_WIDE_RANGE = 30
_RANGE = re.compile(r"(?<![\w.-])(-?\d{1,9}(?:\.\d+)?) ?(?:[^\W\d]{1,3}|-) ?(\d{1,9}(?:\.\d+)?)")
_FORMATS = {  # as patterns
    "email": r"[a-z]{3,8}@example\.(com|org|net)",
    "uri": r"https://example\.(com|org|net)/[a-z]{3,8}",
    "uuid": r"[0-9a-f]{8}-[0-9a-f]{4}-4[0-9a-f]{3}-8[0-9a-f]{3}-[0-9a-f]{12}",
    "ipv4": r"192\.0\.2\.[1-9][0-9]",
    "ipv6": r"2001:db8::[1-9a-f]{1,4}",
}
_TEXT_KEYWORDS = ("pattern", "format", "minLength", "maxLength")


def list_properties(schema: Schema) -> dict[str, dict[str, Any]]:
    """Return the simplified schemas of an object's properties."""
    return {name: simplify_schema(one) for name, one in schema.get("properties", {}).items()}


def is_free_text(schema: Schema) -> bool:
    """Return whether a simplified schema leaves a text open."""
    return schema["type"] == "string" and not (schema.get("enum") or "const" in schema)


def list_free_texts(name: str, schema: Schema) -> Iterator[tuple[str, Schema]]:
    """Yield the name and the schema of each free text, at any depth and in any alternative."""
    for form in list_alternatives(schema):
        if is_free_text(form):
            yield name, form
        elif form["type"] == "array":
            note = {"description": form.get("description", "")}
            for item in _list_items(form, len(_get_prefix(form)) or 1):
                yield from list_free_texts(name, {"allOf": [note, item]})
        for key, one in form.get("properties", {}).items():
            yield from list_free_texts(key, one)


def select_texts(texts: Sequence[str], schema: Schema) -> Sequence[str]:
    """Return the texts that have a schema's pattern, format and length."""
    rules = tuple((key, schema[key]) for key in _TEXT_KEYWORDS if key in schema)
    return list(filter(_compile_rules(rules), texts)) if rules else texts


@lru_cache(maxsize=1024)
def _compile_rules(rules: tuple[tuple[str, Any], ...]) -> Callable[[str], bool]:
    return compile_schema(dict(rules)).is_valid


def build_text(rng: random.Random, schema: Schema) -> str | None:
    """Return a text from a schema's format or pattern; None if it has neither, or the pattern says too little."""
    pattern: str = _FORMATS.get(schema.get("format", "")) or schema.get("pattern", "")
    counts = math.prod(int(one) or 1 for one in re.findall(r"(\d{1,9}),?\}", pattern))
    repeats = MAX_REPEATS ** min(pattern.count(")+") + pattern.count(")*"), MAX_REPEATS)
    # The library draws from a negated class in an order that differs between processes.
    if not pattern or re.search(r"\[\^|\\W", pattern) or counts * repeats > MAX_COUNTS:
        return None
    try:
        text = Xeger(rng, star_plus_limit=MAX_REPEATS).xeger(re.sub(r"\(\?<(?=\w)", "(?P<", pattern))
    except re.error, KeyError, ValueError:  # syntax that only ECMA has
        return None
    return text if text.isprintable() else None


def draw_value(rng: random.Random, name: str, schema: Schema, draw_text: DrawText) -> Any:
    """Return a value other than null. It is None, and a property is left out, if `draw_text` gives None.

    The value may break keywords such as `not` or `uniqueItems`, so the caller validates it and draws again.
    """
    forms = [one for one in list_alternatives(schema) if one["type"] != "null"]
    if not forms:
        return None
    form = rng.choice(forms)
    if "const" in form:
        return form["const"]
    if form.get("enum"):
        return rng.choice(form["enum"])
    if form.get("examples") and rng.random() < _P_EXAMPLE:
        return rng.choice(form["examples"])
    match form["type"]:
        case "integer" | "number":
            return _draw_number(rng, form)
        case "boolean":
            return rng.choice((True, False))
        case "array":
            return _draw_array(rng, name, form, draw_text)
        case "object":
            return _draw_object(rng, form, draw_text)
    return draw_text(name, form)


def list_scalars(name: str, value: Any, schema: Schema) -> Iterator[tuple[str, Any, Schema]]:
    """Yield the name, the value and the simplified schema of each part of a value that its schema does not fix."""
    form = simplify_schema(schema, value)
    if isinstance(value, dict):
        for key, item in value.items():
            yield from list_scalars(key, item, form.get("properties", {}).get(key, {}))
    elif isinstance(value, list):
        for item, one in zip(value, _list_items(form, len(value)), strict=True):
            yield from list_scalars(name, item, one)
    elif value is not None and "const" not in form:
        yield name, value, form


def find_bounds(schema: Schema) -> tuple[float, float]:
    """Return the bounds of a number in its schema or its description. Missing ones are infinite."""
    stated = _RANGE.search(str(schema.get("description", "")))
    low, high = sorted(map(float, stated.groups())) if stated else (-math.inf, math.inf)
    return (
        schema.get("minimum", schema.get("exclusiveMinimum", low)),
        schema.get("maximum", schema.get("exclusiveMaximum", high)),
    )


def _get_prefix(schema: Schema) -> list[Schema]:
    """Return the schemas of a tuple's items, which older drafts list as `items`."""
    prefix = schema.get("prefixItems", schema.get("items"))
    return prefix if isinstance(prefix, list) else []


def _list_items(schema: Schema, count: int) -> list[Schema]:
    """Return the schemas of an array's first items."""
    rest = schema.get("items")
    return [*_get_prefix(schema), *[rest if isinstance(rest, dict) else {}] * count][:count]


def _is_opaque(schema: Schema) -> bool:
    """Return whether a value is an object without known properties, as at the end of a recursive type."""
    form = simplify_schema(schema)
    return form["type"] == "object" and not (form.get("properties") or form.get("examples"))


def _draw_array(rng: random.Random, name: str, schema: Schema, draw_text: DrawText) -> list[Any]:
    count = len(_get_prefix(schema)) or (0 if _is_opaque(*_list_items(schema, 1)) else rng.choice((1, 1, 2)))
    count = max(min(count, schema.get("maxItems", MAX_ITEMS)), min(schema.get("minItems", 0), MAX_ITEMS))
    return [draw_value(rng, name, one, draw_text) for one in _list_items(schema, count)]


def _draw_object(rng: random.Random, schema: Schema, draw_text: DrawText) -> dict[str, Any]:
    """Return the required properties, and some others that differ from their defaults."""
    properties = schema.get("properties", {})
    required = schema.get("required", ())
    values: dict[str, Any] = {}
    for name, one in properties.items():
        if name in required and is_nullable(one) and (_is_opaque(one) or rng.random() < _P_NULL):
            values[name] = None
        elif (value := draw_value(rng, name, one, draw_text)) is not None:
            values[name] = value
    optional = [
        name
        for name, value in values.items()
        if name not in required and value not in ([], {}, simplify_schema(properties[name]).get("default"))
    ]
    count = int(rng.random() >= (1 - _P_OPTIONAL) ** len(optional))
    while 0 < count < len(optional) and rng.random() < _P_FURTHER:
        count += 1
    chosen = {*required, *rng.sample(optional, count)}
    return {name: value for name, value in values.items() if name in chosen}


def _draw_number(rng: random.Random, schema: Schema) -> float:
    """Return a number within its bounds. Without any, small ones are likelier."""
    low, high = find_bounds(schema)
    value: float
    if high - low > USUAL_RANGE**2:
        value = min(max(low, 0), high - USUAL_RANGE) + USUAL_RANGE ** rng.random()
    elif high - low >= _WIDE_RANGE and rng.random() < _P_BOUND:
        value = rng.choice((low, high))
    else:
        value = rng.uniform(low, high)
    if schema["type"] == "number" and (high - low <= 2 or rng.random() < _P_FRACTION):
        value = round(value, 1)
    elif high - low >= _WIDE_RANGE and abs(value) > 5 and rng.random() < _P_ROUND:
        value = 5 * round(value / 5)
    else:
        value = round(value)
    if step := schema.get("multipleOf"):
        value = step * round(value / step)
    value = min(max(value, low), high)
    return int(value) if value == int(value) else value
