"""JSON Schema as tools use it: its validation, and its unions as lists of plain schemas."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from datetime import datetime, time
from functools import cache
from itertools import chain, islice
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import regex

if TYPE_CHECKING:
    from jsonschema import FormatChecker
    from jsonschema.protocols import Validator

Schema = Mapping[str, Any]

MAX_ALTERNATIVES = 64  # of one value
PATTERN_SECONDS = 1.0
_JSON_TYPES = {
    type(None): "null",
    bool: "boolean",
    int: "integer",
    float: "number",
    str: "string",
    list: "array",
    dict: "object",
}
_IMPLIED_TYPES = {"properties": "object", "items": "array", "prefixItems": "array", "minimum": "number"}


def compile_schema(schema: Schema) -> Validator:
    """Return a schema's validator, which fetches nothing. Raises ValueError.

    Without `$schema`, the newest draft in which it is valid applies, since many tools omit that of an older one.
    """
    import jsonschema  # importing a submodule first can deadlock with Ray's import on another thread
    from referencing import Registry

    drafts = jsonschema.Draft202012Validator, jsonschema.Draft7Validator, jsonschema.Draft4Validator
    errors = []
    for draft in drafts:
        kind: Any = jsonschema.validators.validator_for(schema, default=draft)
        try:
            kind.check_schema(dict(schema), format_checker=_build_format_checker())
        except jsonschema.SchemaError as error:
            errors.append(error.message)
        else:
            return _extend_draft(kind)(schema, registry=Registry(), format_checker=_build_format_checker())
    raise ValueError(errors[0])


def match_pattern(pattern: str, text: str) -> bool:
    """Return whether a text has a pattern, in ECMA's or Python's syntax. A search that takes too long fails."""
    try:
        return bool(regex.search(pattern, text, timeout=PATTERN_SECONDS))
    except TimeoutError:
        return False


def list_alternatives(schema: Any, default: str = "string") -> list[dict[str, Any]]:
    """Return the forms that a schema allows, each with one `type` and without `anyOf`, `oneOf` or `allOf`.

    Alternatives that are all constants become one `enum`. One that allows any type gets the `default`.
    """
    forms = [form for one in islice(_expand(schema), MAX_ALTERNATIVES) for form in _split_types(one, default)]
    values = [one for one in forms if one["type"] != "null"]
    if len(values) > 1 and all("const" in one or "enum" in one for one in values):
        choices = [choice for one in values for choice in one.get("enum", [one.get("const")])]
        merged = {key: value for key, value in values[0].items() if key != "const"}
        values = [merged | {"enum": [one for at, one in enumerate(choices) if one not in choices[:at]]}]
    return [*values, *(one for one in forms if one["type"] == "null")] or [{"type": "null"}]


def simplify_schema(schema: Any, value: Any = None) -> dict[str, Any]:
    """Return the alternative of a schema that has the type of `value`, or else the first that is not null."""
    kind = None if value is None else _JSON_TYPES.get(type(value))
    forms = list_alternatives(schema, kind or "string")
    return next((one for one in forms if one["type"] == kind), forms[0])


def is_nullable(schema: Any) -> bool:
    """Return whether a schema names null as a value."""
    return any(one["type"] == "null" or None in one.get("enum", ()) for one in list_alternatives(schema))


def _expand(schema: Any) -> Iterator[dict[str, Any]]:
    """Yield the combinations of a schema's subschemas."""
    plain = dict(schema) if isinstance(schema, Mapping) else {}
    if parts := plain.pop("allOf", ()):
        for first in _expand(parts[0]):
            yield from (_merge(first, rest) for rest in _expand(plain | {"allOf": parts[1:]}))
    elif options := plain.pop("anyOf", ()) or plain.pop("oneOf", ()):
        for option in chain.from_iterable(map(_expand, options)):
            yield from (_merge(option, rest) for rest in _expand(plain))
    else:
        yield plain


def _merge(first: Schema, second: Schema) -> dict[str, Any]:
    merged = {**first, **second}
    if "properties" in first and "properties" in second:
        merged["properties"] = dict(first["properties"])
        for name, one in second["properties"].items():
            earlier = first["properties"].get(name)
            merged["properties"][name] = one if earlier is None else {"allOf": [earlier, one]}
    if "required" in first and "required" in second:
        merged["required"] = list(dict.fromkeys([*first["required"], *second["required"]]))
    return merged


def _split_types(schema: dict[str, Any], default: str) -> list[dict[str, Any]]:
    """Return a schema once for each of its types, which its other keywords may imply."""
    constants = [schema["const"]] if "const" in schema else schema.get("enum", [])[:1]
    implied = [_JSON_TYPES.get(type(one)) for one in constants]
    implied += [kind for key, kind in _IMPLIED_TYPES.items() if key in schema]
    kinds = schema.get("type") or next(iter(implied), default)
    return [schema | {"type": kind} for kind in (kinds if isinstance(kinds, list) else [kinds])]


@cache
def _extend_draft(draft: Any) -> Callable[..., Validator]:
    import jsonschema

    def check_pattern(validator: Validator, pattern: str, value: Any, schema: Schema) -> Iterator[Exception]:
        if isinstance(value, str) and not match_pattern(pattern, value):
            yield jsonschema.ValidationError(f"{value!r} does not match {pattern!r}")

    def check_matching(validator: Validator, patterns: Schema, value: Any, schema: Schema) -> Any:
        return draft.VALIDATORS["properties"](validator, _match_names(patterns, value), value, schema)

    def check_others(validator: Validator, others: Any, value: Any, schema: Schema) -> Any:
        known = _match_names(schema.get("patternProperties", {}), value) | schema.get("properties", {})
        return draft.VALIDATORS["additionalProperties"](validator, others, value, {"properties": known})

    # The library's own keywords use Python's patterns, without a time limit.
    keywords = {
        "pattern": check_pattern,
        "patternProperties": check_matching,
        "additionalProperties": check_others,
    }
    return jsonschema.validators.extend(draft, keywords)  # type: ignore[no-untyped-call,no-any-return]


def _match_names(patterns: Schema, value: Any) -> dict[str, Schema]:
    """Return the `properties` that `patternProperties` amount to for a value."""
    return {
        name: {"allOf": matching}
        for name in (value if isinstance(value, dict) else ())
        if (matching := [schema for pattern, schema in patterns.items() if match_pattern(pattern, name)])
    }


@cache
def _build_format_checker() -> FormatChecker:
    """Return the checks of formats. A time may lack its offset, which Pydantic's servers do not demand either."""
    import jsonschema

    checker = jsonschema.FormatChecker(["date", "email", "ipv4", "ipv6", "uuid"])
    parsers: dict[str, Any] = {
        "date-time": datetime.fromisoformat,
        "time": time.fromisoformat,
        "uri": lambda text: urlsplit(text).scheme,
        "regex": regex.compile,
    }
    for name, parse in parsers.items():
        checker.checks(name, (ValueError, regex.error))(
            lambda value, parse=parse: not isinstance(value, str) or bool(parse(value))  # type: ignore[misc]
        )
    return checker
