"""Tools and calls in Python's syntax, for models without a format of their own. Nothing is evaluated."""

from __future__ import annotations

import ast
import json
import keyword
import re
import warnings
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

Call = dict[str, Any]
"""A tool's `name` and its `arguments`."""

_TYPES = {
    "string": "str",
    "integer": "int",
    "number": "float",
    "boolean": "bool",
    "array": "list",
    "object": "dict",
}
_JSON_CONSTANTS = {"null": None, "true": True, "false": False}


def to_identifier(name: str) -> str:
    """Return a name as Python can write it: `get-time` as `get_time`, and `from` as `from_`."""
    name = re.sub(r"\W|^(?=\d)", "_", name)
    return f"{name}_" if keyword.iskeyword(name) else name


def format_call(call: Call) -> str:
    """Return a call in Python's syntax."""
    arguments = []
    for name, value in call["arguments"].items():
        literal = json.dumps(value, ensure_ascii=False) if isinstance(value, str) else repr(value)
        arguments.append(f"{to_identifier(name)}={literal}")
    return f"{to_identifier(call['name'])}({', '.join(arguments)})"


def describe_tool(tool: Mapping[str, Any]) -> str:
    """Return one line with a tool's parameters and descriptions."""
    declared = []
    notes = []
    for name, schema, default in _list_fields(_get_parameters(tool)):
        declared.append(f"{to_identifier(name)}: {_describe_type(schema)}{default}")
        if schema.get("description"):
            notes.append(f"{to_identifier(name)}: {schema['description']}")
    heading = f"{to_identifier(str(tool.get('name')))}({', '.join(declared)})"
    return " ".join(f"{heading}: {tool.get('description') or ''} {' '.join(notes)}".split())


def parse_calls(text: str, tools: Sequence[Mapping[str, Any]]) -> list[Call] | None:
    """Return the calls in a text, or None unless it holds only calls with literal arguments."""
    try:
        with warnings.catch_warnings(action="ignore"):  # about escape sequences
            calls = [_read_call(statement, tools) for statement in ast.parse(text).body]
        return list(
            json.loads(json.dumps(calls, ensure_ascii=False).encode())
        )  # only values of JSON and UTF-8
    except SyntaxError, ValueError, TypeError, RecursionError, MemoryError:
        return None


def _get_parameters(tool: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return the schema of a tool's arguments. Some datasets list the properties alone."""
    schema = _to_mapping(tool.get("parameters") or tool.get("input_schema") or tool.get("inputSchema"))
    if "properties" in schema or isinstance(schema.get("type"), str):
        return schema
    return {"properties": schema, "required": list(schema)}


def _list_fields(schema: Mapping[str, Any]) -> list[tuple[str, Mapping[str, Any], str]]:
    """Return each property's name and schema, and the mark of an optional one."""
    required = _to_list(schema.get("required"))
    properties = _to_mapping(schema.get("properties"))
    return [
        (name, _to_mapping(one), "" if name in required else " = ...") for name, one in properties.items()
    ]


def _describe_type(schema: Mapping[str, Any]) -> str:
    """Return a JSON schema's choices, its fields, or its type by Python's name."""
    if choices := _to_list(schema.get("enum", schema.get("const"))):
        return " | ".join(json.dumps(value, ensure_ascii=False) for value in choices)
    if options := _to_list(schema.get("anyOf", schema.get("oneOf"))):
        return " | ".join(_describe_type(_to_mapping(one)) for one in options)
    if fields := _list_fields(schema):
        return "{" + ", ".join(f"{name!r}: {_describe_type(one)}{mark}" for name, one, mark in fields) + "}"
    items = _to_mapping(schema.get("items"))
    if items.keys() & {"enum", "properties", "anyOf", "oneOf", "format"}:
        return f"list[{_describe_type(items)}]"
    kinds = " | ".join(_TYPES.get(kind, kind) for kind in map(str, _to_list(schema.get("type", "any"))))
    return f"{kinds} ({schema['format']})" if "format" in schema else kinds


def _to_mapping(value: Any) -> Mapping[str, Any]:
    return value if isinstance(value, Mapping) else {}


def _to_list(value: Any) -> list[Any]:
    if isinstance(value, list):
        return value
    return [] if value is None else [value]


class _JsonConstants(ast.NodeTransformer):
    """Reads `null`, `true` and `false`, which models write as often as Python's names."""

    def visit_Name(self, node: ast.Name) -> ast.expr:
        return ast.Constant(_JSON_CONSTANTS[node.id]) if node.id in _JSON_CONSTANTS else node


def _restore_name(identifier: str, names: Iterable[str]) -> str:
    """Return the name that `to_identifier` wrote as `identifier`."""
    matches = [name for name in names if to_identifier(name) == identifier]
    return identifier if identifier in matches or not matches else matches[0]


def _read_call(statement: ast.stmt, tools: Sequence[Mapping[str, Any]]) -> Call:
    """Return the call of a statement whose arguments are literals. Raises ValueError."""
    node = statement.value if isinstance(statement, ast.Expr) else None
    if not isinstance(node, ast.Call) or not isinstance(node.func, ast.Name):
        raise ValueError("not a call")
    by_name = {str(tool.get("name")): tool for tool in tools}
    name = _restore_name(node.func.id, by_name)
    known = [field for field, _, _ in _list_fields(_get_parameters(by_name.get(name, {})))]
    names = [*known, *(f"argument_{index + 1}" for index in range(len(known), len(node.args)))]
    pairs = list(zip(names, node.args, strict=False))
    pairs += [(_restore_name(one.arg or "", known), one.value) for one in node.keywords]
    if len({key for key, _ in pairs if key}) < len(pairs):
        raise ValueError("a repeated argument")
    arguments = {key: ast.literal_eval(_JsonConstants().visit(value)) for key, value in pairs}
    return {"name": name, "arguments": arguments}
