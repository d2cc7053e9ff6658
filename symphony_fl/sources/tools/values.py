"""Plausible arguments from a JSON Schema, with texts from a given source."""

from __future__ import annotations

import math
import random
import re
from collections.abc import Callable, Iterator, Mapping
from typing import Any

Schema = Mapping[str, Any]
DrawText = Callable[[str, Schema], Any]
"""Returns a value for the name and the schema of a parameter that takes free text."""

USUAL_RANGE = 60  # of a number without bounds
MAX_ITEMS = 8
_P_OPTIONAL = 0.5  # a model learns to omit rarer arguments, even if the request states them
_P_FURTHER = 0.4  # optional argument; most requests state one or two, and only a single one shows its meaning
_P_BOUND = 0.12  # of a number in a wide, closed range
_P_ROUND = 0.6  # of a multiple of five, in a wide range
_P_FRACTION = 0.3
_P_EXAMPLE = 0.5
_WIDE_RANGE = 30
_RANGE = re.compile(r"(?<![\w.-])(-?\d{1,9}(?:\.\d+)?) ?(?:[^\W\d]{1,3}|-) ?(\d{1,9}(?:\.\d+)?)")


def simplify_schema(schema: Any) -> dict[str, Any]:
    """Return a schema with one `type`: its first alternative that is not null."""
    plain = dict(schema) if isinstance(schema, Mapping) else {}
    for key in ("anyOf", "oneOf", "allOf"):
        options = [one for one in map(simplify_schema, plain.pop(key, ())) if one["type"] != "null"]
        plain = next(iter(options), {}) | plain
    kind = plain.get("type", "object" if "properties" in plain else "string")
    if isinstance(kind, list):
        kind = next((one for one in kind if one != "null"), "null")
    return plain | {"type": kind}


def list_properties(schema: Schema) -> dict[str, dict[str, Any]]:
    """Return the simplified schemas of an object's properties."""
    return {name: simplify_schema(one) for name, one in schema.get("properties", {}).items()}


def is_free_text(schema: Schema) -> bool:
    """Return whether a simplified schema leaves a text open."""
    return schema["type"] == "string" and not (schema.get("enum") or "const" in schema)


def list_free_texts(name: str, schema: Schema) -> Iterator[tuple[str, Schema]]:
    """Yield the name and the schema of each free text, at any depth."""
    if is_free_text(schema):
        yield name, schema
    elif schema["type"] == "array":
        note = {"description": schema.get("description", "")}
        yield from list_free_texts(name, note | simplify_schema(schema.get("items")))
    for key, one in list_properties(schema).items():
        yield from list_free_texts(key, one)


def draw_value(rng: random.Random, name: str, schema: Schema, draw_text: DrawText) -> Any:
    """Return a value for a simplified schema. A property is left out if `draw_text` gives None."""
    if "const" in schema:
        return schema["const"]
    if schema.get("enum"):
        return rng.choice(schema["enum"])
    if schema.get("examples") and rng.random() < _P_EXAMPLE:
        return rng.choice(schema["examples"])
    match schema["type"]:
        case "integer" | "number":
            return _draw_number(rng, schema)
        case "boolean":
            return rng.choice((True, False))
        case "array":
            count = min(rng.choice((1, 1, 2)), schema.get("maxItems", MAX_ITEMS))
            count = max(count, min(schema.get("minItems", 0), MAX_ITEMS))
            return [
                draw_value(rng, name, simplify_schema(schema.get("items")), draw_text) for _ in range(count)
            ]
        case "object":
            return _draw_object(rng, schema, draw_text)
    return draw_text(name, schema)


def list_scalars(name: str, value: Any, schema: Schema) -> Iterator[tuple[str, Any, Schema]]:
    """Yield the name, the value and the schema of each part of a value that its schema does not fix."""
    if isinstance(value, dict):
        for key, item in value.items():
            yield from list_scalars(key, item, simplify_schema(schema.get("properties", {}).get(key)))
    elif isinstance(value, list):
        for item in value:
            yield from list_scalars(name, item, simplify_schema(schema.get("items")))
    elif value is not None and "const" not in schema:
        yield name, value, schema


def find_bounds(schema: Schema) -> tuple[float, float]:
    """Return the bounds of a number in its schema or its description. Missing ones are infinite."""
    stated = _RANGE.search(str(schema.get("description", "")))
    low, high = sorted(map(float, stated.groups())) if stated else (-math.inf, math.inf)
    return (
        schema.get("minimum", schema.get("exclusiveMinimum", low)),
        schema.get("maximum", schema.get("exclusiveMaximum", high)),
    )


def _draw_object(rng: random.Random, schema: Schema, draw_text: DrawText) -> dict[str, Any]:
    """Return the required properties, and some others that differ from their defaults."""
    properties = list_properties(schema)
    required = schema.get("required", ())
    values = {name: draw_value(rng, name, one, draw_text) for name, one in properties.items()}
    values = {name: value for name, value in values.items() if value is not None}
    optional = [
        name for name in values if name not in required and values[name] != properties[name].get("default")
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
