"""A tool is a JSON Schema and a callable. Python code and MCP servers both provide them."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from itertools import count
from typing import Any

from symphony_fl.data.values import is_deeper
from symphony_fl.errors import LocalError
from symphony_fl.learning.skills.base import SkillError
from symphony_fl.tools.permissions import Access
from symphony_fl.tools.schemas import compile_schema

Signature = dict[str, Any]
"""A tool's JSON schema, with `name`, `description` and `parameters`."""

Arguments = dict[str, Any]

NOT_EXECUTED = "ok"  # the result, in training, of a valid call that may not or cannot run
MAX_SCHEMA_CHARACTERS = 65_536
MAX_SCHEMA_DEPTH = 24  # of nested lists and objects
MAX_SCHEMA_NODES = 2000  # with its references expanded
_OMITTED = ("title", "$schema", "$id", "$defs", "definitions", "discriminator")  # they tell a model nothing
_SUBSCHEMAS = ("items", "prefixItems", "additionalProperties", "anyOf", "oneOf", "allOf", "not")


class ToolkitError(LocalError, SkillError):
    """An environment or a tool cannot be loaded or set up. The message may quote private rows."""


class ServerError(Exception):
    """The server of a tool has stopped or does not answer."""


class SessionExpired(ServerError):
    """The server no longer knows the session, and has not executed the request."""


@dataclass(frozen=True)
class Tool:
    """A tool of one episode.

    Attributes
    ----------
    call : validates the arguments, and returns the result or an awaitable. Its errors are shown to the model.
    validate : raises the errors of `call` about the arguments, without running the tool.
    is_remote : `call` runs none of the user's code, and keeps its own time limit.
    function : the Python function behind `call`, if there is one.
    access : where `call` may be used.
    """

    signature: Signature
    call: Callable[[Arguments], Any]
    validate: Callable[[Arguments], object]
    is_remote: bool = False
    function: Callable[..., Any] | None = None
    access: Access = Access.UNDECLARED

    def __call__(self, /, **arguments: Any) -> Any:
        return self.call(arguments)

    @property
    def name(self) -> str:
        return str(self.signature["name"])


def build_signature(name: str, description: str | None, schema: Mapping[str, Any]) -> Signature:
    """Return the signature that a model sees: without titles, and with references expanded. Raises ToolkitError."""
    _check_size(name, description, schema)
    nodes = count()

    def expand(node: Any, entered: tuple[str, ...]) -> Any:
        if len(entered) > MAX_SCHEMA_DEPTH:
            raise ToolkitError(f"tool {name!r}: its references exceed {MAX_SCHEMA_DEPTH} levels; simplify it")
        if next(nodes) > MAX_SCHEMA_NODES:
            raise ToolkitError(f"tool {name!r}: its schema has over {MAX_SCHEMA_NODES:,} parts; simplify it")
        if isinstance(node, list):
            return [expand(item, entered) for item in node]
        if not isinstance(node, Mapping):
            return node
        expanded = {key: value for key, value in node.items() if key not in _OMITTED}
        if reference := expanded.pop("$ref", ""):
            if reference in entered:  # a recursive type
                return {"type": "object"}
            return expand(_resolve_reference(name, schema, reference) | expanded, (*entered, reference))
        for key in expanded.keys() & _SUBSCHEMAS:
            expanded[key] = expand(expanded[key], entered)
        if "properties" in expanded:
            expanded["properties"] = {key: expand(one, entered) for key, one in node["properties"].items()}
        return expanded

    parameters = {"type": "object", "properties": {}} | expand(schema, ())
    return {"name": name, "description": (description or "").strip(), "parameters": parameters}


def _check_size(name: str, description: str | None, schema: Mapping[str, Any]) -> None:
    if is_deeper(schema, MAX_SCHEMA_DEPTH):
        raise ToolkitError(
            f"tool {name!r}: its schema is nested over {MAX_SCHEMA_DEPTH} levels deep; simplify it"
        )
    if len(json.dumps([description, schema], default=str)) > MAX_SCHEMA_CHARACTERS:
        raise ToolkitError(
            f"tool {name!r}: its schema exceeds {MAX_SCHEMA_CHARACTERS:,} characters; shorten it"
        )


def _resolve_reference(name: str, schema: Mapping[str, Any], reference: str) -> dict[str, Any]:
    """Return the part of a schema that a `$ref` names. Nothing is fetched."""
    from referencing import Registry
    from referencing.exceptions import Unresolvable
    from referencing.jsonschema import DRAFT202012

    resolver = Registry().resolver_with_root(DRAFT202012.create_resource(schema))
    try:
        target = resolver.lookup(reference).contents
    except Unresolvable:
        raise ToolkitError(
            f"tool {name!r}: its schema refers to {reference!r:.80}, which it must contain"
        ) from None
    return dict(target) if isinstance(target, Mapping) else {}


def build_validator(name: str, schema: Mapping[str, Any]) -> Callable[[Arguments], Arguments]:
    """Return a function that returns valid arguments, or raises ValueError. Raises ToolkitError for a bad schema.

    An optional argument that cannot be null is left out if it is. Unknown ones need `additionalProperties`.
    """
    import jsonschema

    _check_size(name, None, schema)
    is_closed = "properties" in schema and not schema.keys() & {"allOf", "anyOf", "oneOf", "$ref"}
    try:
        validator = compile_schema({"additionalProperties": not is_closed, **schema})
    except ValueError as error:
        raise ToolkitError(f"tool {name!r}: is not a valid JSON Schema: {error!s:.200}") from None

    def validate(arguments: Arguments) -> Arguments:
        invalid = {error.path[0] for error in validator.iter_errors(arguments) if error.path}
        given = {key: value for key, value in arguments.items() if value is not None or key not in invalid}
        if error := jsonschema.exceptions.best_match(validator.iter_errors(given)):
            raise ValueError(describe_problem(error.absolute_path, error.message))
        return given

    return validate


def describe_problem(path: Sequence[object], message: str) -> str:
    """Return the text that tells a model which argument is invalid."""
    return f"{'.'.join(map(str, path))!r}: {message}" if path else message


def build_tool(
    name: str, description: str, schema: Mapping[str, Any], call: Callable[[Arguments], Any]
) -> Tool:
    """Return a tool whose arguments are validated by a JSON Schema. Raises ToolkitError."""
    validate = build_validator(name, schema)
    signature = build_signature(name, description, schema)
    return Tool(signature, lambda arguments: call(validate(arguments)), validate)
