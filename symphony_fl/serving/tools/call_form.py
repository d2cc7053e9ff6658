"""A tool's arguments as the fields of a form."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from symphony_fl.requests.request import RequestError
from symphony_fl.requests.tool_use import ToolCall
from symphony_fl.tools.schemas import simplify_schema
from symphony_fl.tools.tool import Signature, build_validator

PREFIX = "argument:"  # of a field's key


@dataclass(frozen=True)
class Field:
    """One parameter. `value` and the keys of `choices` are JSON, except for a free text. Empty means omitted."""

    name: str
    kind: str
    description: str
    is_required: bool
    choices: Mapping[str, str]
    value: str

    @property
    def key(self) -> str:
        return PREFIX + self.name

    @property
    def is_text(self) -> bool:
        return self.kind == "string" and not self.choices


def list_fields(tool: Signature, arguments: Mapping[str, Any]) -> list[Field]:
    """Return a tool's fields, filled with some arguments."""
    fields = []
    for name, whole in tool["parameters"]["properties"].items():
        schema = simplify_schema(whole)
        members = (True, False) if schema["type"] == "boolean" else schema.get("enum", ())
        value = arguments.get(name)
        is_text = schema["type"] == "string" and not members
        fields.append(
            Field(
                name,
                schema["type"],
                str(schema.get("description", "")),
                name in tool["parameters"].get("required", ()),
                {_dump(one): one if isinstance(one, str) else _dump(one) for one in members},
                "" if value is None else str(value) if is_text else _dump(value),
            )
        )
    return fields


def read_call(tool: Signature, form: Mapping[str, str]) -> ToolCall:
    """Return the call in a filled form. Raises RequestError, which names the field."""
    arguments = {}
    for field in list_fields(tool, {}):
        if text := form.get(field.key, "").replace("\r\n", "\n").strip():
            try:
                arguments[field.name] = text if field.is_text else json.loads(text)
            except ValueError, RecursionError:
                raise RequestError(f"{field.name}: must be JSON of the type {field.kind}") from None
    try:
        call = ToolCall(tool["name"], _dump(arguments))
        build_validator(tool["name"], tool["parameters"])(arguments)
    except ValueError as error:
        raise RequestError(f"{error!s:.400}") from None
    return call


def _dump(value: Any) -> str:
    return json.dumps(value, ensure_ascii=False)
