"""The tools of agent frameworks, recognized without importing them."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any

from pydantic import ValidationError

from symphony_fl.tools.functions import describe_validation
from symphony_fl.tools.tool import Arguments, Tool, ToolkitError, build_signature, build_tool

_RUNNERS = ("invoke", "forward", "run", "on_invoke_tool", "function")  # by which frameworks call their tools


def is_tool_object(value: Any) -> bool:
    """Return whether a value looks like a framework's tool, supported or not."""
    try:
        is_named = all(isinstance(getattr(value, key, None), str) for key in ("name", "description"))
    except Exception:  # a proxy, such as Flask's `request`
        return False
    return is_named and any(callable(getattr(value, key, None)) for key in _RUNNERS)


def is_pair(value: Any) -> bool:
    """Return whether a value is a JSON Schema with its function."""
    return (
        isinstance(value, tuple) and len(value) == 2 and isinstance(value[0], Mapping) and callable(value[1])
    )


def convert_pair(declaration: Mapping[str, Any], function: Any) -> Tool:
    """Return the tool of a declaration in the form of OpenAI, Anthropic or MCP. Raises ToolkitError."""
    declaration = declaration.get("function", declaration)
    if not isinstance(name := declaration.get("name"), str):
        raise ToolkitError(f"the tool {declaration!r:.80} needs a name")
    keys = ("parameters", "input_schema", "inputSchema")
    schema: Mapping[str, Any] = next(
        (declaration[key] for key in keys if declaration.get(key)), {"properties": {}}
    )
    return build_tool(
        name, declaration.get("description", ""), schema, lambda arguments: function(**arguments)
    )


def convert_tool_object(tool: Any) -> Tool:
    """Return a tool of LangChain or smolagents. Raises ToolkitError for that of another framework."""
    packages = {base.__module__.partition(".")[0] for base in type(tool).__mro__}
    if "langchain_core" in packages:
        return _convert_langchain(tool)
    if "smolagents" in packages:
        return _convert_smolagents(tool)
    raise ToolkitError(
        f"tool {tool.name!r}: {type(tool).__name__} is not supported; pass its plain function, or list the other "
        "tools in __all__"
    )


def _convert_langchain(tool: Any) -> Tool:
    is_async = getattr(tool, "coroutine", None) and not getattr(tool, "func", None)
    invoke = tool.ainvoke if is_async else tool.invoke
    model = tool.tool_call_schema
    if isinstance(model, Mapping):
        return build_tool(tool.name, tool.description, model, invoke)
    schema = model.model_json_schema()
    schema.pop("description", None)  # repeats the tool's

    def validate(arguments: Arguments, check: Callable[[Arguments], Any] = model.model_validate) -> Any:
        if unknown := arguments.keys() - schema.get("properties", arguments):
            raise ValueError(f"{min(unknown)!r}: there is no such argument")
        try:
            return check(arguments)
        except ValidationError as error:
            raise ValueError(describe_validation(error)) from None

    return Tool(
        build_signature(tool.name, tool.description, schema), partial(validate, check=invoke), validate
    )


def _convert_smolagents(tool: Any) -> Tool:
    properties = {
        name: {key: value for key, value in entry.items() if (key, value) != ("type", "any")}
        for name, entry in tool.inputs.items()
    }
    required = [name for name, entry in properties.items() if not entry.get("nullable")]
    schema = {"properties": properties, "required": required}
    return build_tool(tool.name, tool.description, schema, lambda arguments: tool(**arguments))
