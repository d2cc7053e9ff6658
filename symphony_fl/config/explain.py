"""One-line messages for pydantic's validation errors: the field, its value, the allowed values and "did you
mean".
"""

from __future__ import annotations

import difflib
from collections.abc import Iterable, Mapping, Sequence
from typing import Any, Literal, get_args, get_origin

from pydantic import ValidationError
from pydantic.fields import FieldInfo

from symphony_fl import registry
from symphony_fl.config.layers import WANTED, chosen, is_section
from symphony_fl.config.option import ComponentOptions, Options, get_options
from symphony_fl.config.synonyms import SYNONYMS

MAX_HINTS = 3
SHOWN = 80  # characters of a value


def explain(error: ValidationError, schema: type[Options], values: Any) -> str:
    """Describe the first error from validating `values` against `schema`."""
    first = error.errors(include_url=False, include_context=True)[0]
    return explain_one(first["type"], first["loc"], first["input"], first.get("ctx", {}), schema, values)


def explain_one(
    kind: str, loc: tuple[int | str, ...], value: Any, ctx: dict[str, Any], schema: type[Options], values: Any
) -> str:
    """Return the one-line message for a pydantic error, such as "rounds = 0: must be at least 1".

    `kind`, `loc`, `value` and `ctx` are the error's type, location, input and context. `values` is the whole input
    that was validated against `schema`.
    """
    where = ".".join(str(part) for part in loc if isinstance(part, str))
    section, field = _locate_field(schema, values, loc)
    if kind == "extra_forbidden":
        return _describe_unknown_key(where, str(loc[-1]), section, schema)
    if kind == "missing":
        return f"{where}: missing; a serialized recipe must include every option"
    prefix = f"{where} = {shown(value)}"
    if kind == "component":
        names = registry.components(str(ctx["kind"]))
        return f"{where} = {shown(ctx['name'])}: unknown{did_you_mean(str(ctx['name']), names)}"
    if kind in ("mapping", "model_type", "dict_type"):
        return (
            f"{prefix}: must be a mapping of keys to values"
            if where
            else "must be a mapping of keys to values"
        )
    if kind == "literal_error" and field is not None:
        return f"{prefix}: unknown{did_you_mean(str(value), choices(field.annotation))}"
    if kind in ("greater_than", "greater_than_equal", "less_than_equal") and field is not None:
        return f"{prefix}: must be {range_of(field)}"
    if kind == "finite_number":
        return f"{prefix}: must be finite"
    if kind == "list_type":
        return f"{prefix}: must be a list"
    wanted = {"int_type": int, "float_type": float, "bool_type": bool, "string_type": str}.get(kind)
    return f"{prefix}: must be {WANTED[wanted]}" if wanted else f"{prefix}: {kind.replace('_', ' ')}"


def idle_option(
    strategy: ComponentOptions, schema: type[Options], layers: Sequence[Mapping[str, Any]]
) -> str | None:
    """Return an error message for the first option that is set but that `strategy` never reads, or None.

    `layers` are the values of the recipe's files and overrides, the base first. A baseline extends the recipe that it
    is compared with, and inherits options that it does not use. So only options set together with the strategy, or
    after it, count.
    """
    for values in reversed(layers):
        if values.keys() >= get_options(schema).keys():
            return None  # the resolved recipe of an earlier run sets every option
        for section in strategy.unread:
            if section in values:
                return f"{_format_first(section, values[section])}: has no effect under strategy {strategy.name!r}"
        if "strategy" in values:
            return None
    return None


def _format_first(key: str, value: Any) -> str:
    """Return "dotted.key = value" for the first leaf of `value`, the possibly nested section named `key`."""
    while isinstance(value, Mapping) and value:
        inner, value = next(iter(value.items()))
        key = key if inner == "name" else f"{key}.{inner}"
    return f"{key} = {shown(value)}"


def _locate_field(
    schema: type[Options], values: Any, loc: tuple[int | str, ...]
) -> tuple[type[Options], FieldInfo | None]:
    """Return the options class that holds the last key of `loc`, and that key's field; None if it has no such key.

    `loc` is a pydantic error location in `values`, which determine the components along the path.
    """
    section = schema
    field = None
    inner = values
    for part in loc:
        if not isinstance(part, str):
            inner = inner[part] if isinstance(inner, list) else inner
            continue
        if field is not None:
            mark = chosen(field)
            item = get_args(field.annotation)[0] if get_origin(field.annotation) is list else field.annotation
            if mark is not None and isinstance(inner, dict):
                section = mark.options_of(str(inner.get("name")))
            elif is_section(item):
                section = item
        field = section.model_fields.get(part)
        inner = inner.get(part) if isinstance(inner, dict) else None
    return section, field


def _describe_unknown_key(where: str, key: str, section: type[Options], schema: type[Options]) -> str:
    """Return the error message for a `key` that `section` lacks, with a hint such as the key that was meant.

    `where` is the key's dotted path in the root `schema`.
    """
    if reason := section.explain_rejected(key):
        return f"{where[:SHOWN]!r}: {reason}"
    if "." in key and where in option_paths(schema):  # as on the command line
        nested = where.replace(".", ": {") + ": ..." + "}" * where.count(".")
        return f"unknown key {shown(where)}; in a file write {nested}"
    options = [name for name in get_options(section) if name != "name" or not _is_component(section)]
    if (meant := find_meant_keys(where, schema)) and (key in SYNONYMS or not _is_component(section)):
        return f"unknown key {shown(where)}; did you mean {' or '.join(map(repr, meant))}?"
    if not _is_component(section):
        paths = [] if difflib.get_close_matches(key, options, n=1) else option_paths(schema)
        last = {path.rpartition(".")[2]: path for path in reversed(paths)}
        near = difflib.get_close_matches(key, last, n=1, cutoff=0.75)
        if near:
            return f"unknown key {shown(where)}; did you mean {last[near[0]]!r}?"
        return f"unknown key {shown(where)}{did_you_mean(key, options)}"
    name = section.model_fields["name"].default
    owners = [
        component.name
        for kind in registry.KINDS
        for component in registry.components(kind).values()
        if section in (other.options for other in registry.components(kind).values())
        and key in component.options.model_fields
    ]
    has = f"{where}: {name!r} has no option {shown(key)}"
    if owners:
        listed = ", ".join(map(repr, owners[:-1])) + (" and " if owners[1:] else "") + repr(owners[-1])
        return f"{has}; {listed} {'have' if owners[1:] else 'has'} this option"
    return has + (did_you_mean(key, options) if options else "; it takes no options")


def find_meant_keys(where: str, schema: type[Options]) -> list[str]:
    """Return up to `MAX_HINTS` recipe keys that a user may have meant by the unknown dotted key `where`.

    They are the equivalent of another library's name, such as `lora_r`, and the keys with the same last part. Keys of
    the same section are preferred.
    """
    section, _, name = where.replace("-", "_").rpartition(".")
    paths = [SYNONYMS[name]] if name in SYNONYMS else []
    paths += [path for path in option_paths(schema) if path.rpartition(".")[2] == name]
    related = [path for path in paths if section and path.startswith(f"{section}.")]
    return [path for path in related or paths if path != where][:MAX_HINTS]


def option_paths(schema: type[Options], prefix: str = "") -> list[str]:
    """Return the dotted path of every option in `schema` once, including those of all registered components."""
    paths: list[str] = []
    for name, field in get_options(schema).items():
        path = f"{prefix}{name}"
        mark = chosen(field)
        if mark is not None:
            paths.append(path)
            for component in registry.components(mark.kind).values():
                inner = option_paths(component.options, f"{path}.")
                paths += [item for item in inner if item not in paths and item != f"{path}.name"]
        elif is_section(field.annotation):
            paths += option_paths(field.annotation, f"{path}.")
        else:
            paths.append(path)
    return paths


def _is_component(section: type[Options]) -> bool:
    """Return whether `section` holds the options of a component that a recipe chooses by name."""
    return issubclass(section, ComponentOptions)


def choices(annotation: Any) -> tuple[str, ...]:
    """Return the values of a `Literal` field; empty for any other."""
    return get_args(annotation) if get_origin(annotation) is Literal else ()


def range_of(field: FieldInfo) -> str:
    """Describe a field's bounds, such as "at least 1 and at most 500"; empty without bounds."""
    parts = []
    for item in field.metadata:
        for name, phrase in (("ge", "at least"), ("gt", "above"), ("le", "at most")):
            bound = getattr(item, name, None)
            if bound is not None:
                parts.append(f"{phrase} {bound:g}" if isinstance(bound, float) else f"{phrase} {bound}")
    return " and ".join(parts)


def did_you_mean(word: str, known: Iterable[str]) -> str:
    """Return '; did you mean ...' for a near miss, or else the list of known names."""
    names = sorted(known)
    close = difflib.get_close_matches(word, names, n=1, cutoff=0.6)
    return f"; did you mean {close[0]!r}?" if close else f"; known: {', '.join(names)}"


def shown(value: Any) -> str:
    """Return a value's repr for an error message, cut to `SHOWN` characters; only the size of a list or dict."""
    if isinstance(value, dict | list):
        return f"a {'mapping' if isinstance(value, dict) else 'list'} of {len(value)}"
    text = repr(value)
    return text if len(text) <= SHOWN else text[: SHOWN - 3] + "..."
