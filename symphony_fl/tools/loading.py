"""The environments and tools that a user's Python files define."""

from __future__ import annotations

import dis
import inspect
import sys
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from itertools import pairwise
from pathlib import Path
from types import ModuleType
from typing import Any

from symphony_fl.learning.skills.reward_functions import describe_error
from symphony_fl.learning.skills.reward_imports import import_source
from symphony_fl.tools.frameworks import (
    convert_pair,
    convert_tool_object,
    is_pair,
    is_tool_object,
)
from symphony_fl.tools.functions import FunctionSchema
from symphony_fl.tools.permissions import Access, Permissions
from symphony_fl.tools.servers.settings import read_json
from symphony_fl.tools.tool import NOT_EXECUTED, Tool, ToolkitError
from symphony_fl.tools.worker import Worker, get_worker

_importers: dict[str, Worker] = {}  # by module name


def import_code(flag: str, entry: str, source: str) -> ModuleType:
    """Import a file or a module on the worker. A file that an earlier worker imported runs again."""
    if source.endswith(".py") and not Path(source).expanduser().is_file():
        raise ToolkitError(f"{flag} {entry}: there is no file {source}")
    worker = get_worker()
    load = partial(import_source, source)
    try:
        module = worker.run(load, None)
        if _importers.get(module.__name__, worker) is not worker and source.endswith(".py"):
            del sys.modules[module.__name__]
            module = worker.run(load, None)
    except Exception as error:
        raise ToolkitError(f"{flag} {entry}: import failed: {describe_error(error, f'{source}:')}") from error
    _importers[module.__name__] = worker
    return module


def load_permissions(flag: str, entry: str) -> Permissions:
    """Return the declarations in the file or module of an entry. Raises ToolkitError."""
    module = import_code(flag, entry, entry.rpartition(":")[0] or entry)
    try:
        return Permissions.read(vars(module))
    except ValueError as error:
        raise ToolkitError(f"{flag} {entry}: {error}") from None


def load_factories(entry: str) -> dict[str, Callable[[], Any]]:
    """Return the factories of `FILE.py:NAME` by their names; a single one has the name ""."""
    source, _, name = entry.rpartition(":")
    if not source or not name.isidentifier():
        raise ToolkitError(f"--env {entry}: must have the form FILE.py:CLASS or MODULE:CLASS")
    module = import_code("--env", entry, source)
    value = getattr(module, name, None)
    factories: dict[str, Any] = dict(value) if isinstance(value, Mapping) else {"": value}
    if not factories or not all(isinstance(key, str) and callable(one) for key, one in factories.items()):
        classes = [
            key for key, one in vars(module).items() if isinstance(one, type) and hasattr(one, "reset")
        ]
        raise ToolkitError(
            f"--env {entry}: {name!r} must be a class, a factory, or a dict of them by name; "
            f"the classes with a reset method are: {', '.join(classes) or 'none'}"
        )
    return factories


def load_tools(entry: str, *, finds_objects: bool) -> list[Tool | type]:
    """Return the tools, and the classes with tools as methods, of a file, a module or `FILE.py:NAME`.

    A file offers its `__all__`, or else its own public functions and, with `finds_objects`, frameworks' tools.
    """
    source, _, name = entry.rpartition(":") if ":" in entry else (entry, "", "")
    module = import_code("--tools", entry, source)
    if name:
        value = getattr(module, name, None)
        if not isinstance(value, list | tuple) or is_pair(value):
            return [_convert_member(entry, value, name)]
        members = list(value)
    elif hasattr(module, "__all__"):
        members = [getattr(module, key, None) for key in module.__all__]
    else:
        members = _list_own_members(module, finds_objects)
    if not members:
        raise ToolkitError(f"--tools {entry}: has no public function; name a class or a list as FILE.py:NAME")
    return [_convert_member(entry, one, getattr(one, "__name__", "")) for one in members]


def load_declarations(entry: str) -> list[Tool]:
    """Return the tools of a JSON file of schemas; none for a file of servers. Raises ToolkitError."""
    content = read_json(Path(entry).expanduser())
    if isinstance(content, dict):
        if content.keys() & {"mcpServers", "servers"}:
            return []
        is_single = bool(content.keys() & {"name", "function"})
        content = content.get("tools", content.get("functions", [content] if is_single else None))
    tools = []
    for number, item in enumerate(content if isinstance(content, list) else (), start=1):
        try:
            tool = convert_pair(item, lambda **arguments: NOT_EXECUTED)
        except ToolkitError as error:
            raise ToolkitError(f"--tools {entry}, item {number}: {error}") from None
        except AttributeError, TypeError, ValueError:
            fix = "must be an object with a name, a description and a JSON Schema as parameters"
            raise ToolkitError(f"--tools {entry}, item {number}: {fix}") from None
        tools.append(replace(tool, access=Access.NEVER))
    return tools


def _list_own_members(module: ModuleType, finds_objects: bool) -> list[Any]:
    """Return a module's public functions and frameworks' tools, without those that one of the latter wraps."""
    public = [value for key, value in vars(module).items() if not key.startswith("_")]
    objects = [one for one in public if finds_objects and not isinstance(one, type) and is_tool_object(one)]
    wrapped = {id(part) for one in objects for part in (type(one), getattr(one, "func", None))}
    members = {}
    for one in public:
        is_own = getattr(one, "__module__", "") == module.__name__ and id(one) not in wrapped
        is_function = is_own and inspect.isfunction(inspect.unwrap(one)) and not one.__name__.startswith("_")
        is_tool_class = is_own and finds_objects and is_tool_object(one)
        if is_function or is_tool_class or any(one is other for other in objects):
            members[id(one)] = one
    return list(members.values())


def _convert_member(entry: str, value: Any, name: str) -> Tool | type:
    """Return a member of a file as a tool, or as a class whose methods are tools."""
    if is_pair(value):
        return convert_pair(*value)
    if isinstance(value, type):
        return value
    if is_tool_object(value):
        return convert_tool_object(value)
    if isinstance(value, partial):
        name = name or value.func.__name__
    if not (callable(value) and name):
        raise ToolkitError(
            f"--tools {entry}: {value!r:.40} must be a function, a class, a tool of LangChain or smolagents, "
            "a pair (schema, function), or a list of them"
        )
    return FunctionSchema(name, value).bind(value)


def list_methods(kind: type) -> list[str]:
    """Return the names of a class's public methods, besides those of an environment's contract."""
    names = [name for name, _ in inspect.getmembers(kind, inspect.isfunction)]
    return [name for name in names if not name.startswith("_") and name not in ("reset", "get_reward")]


def has_cleanup(kind: type) -> bool:
    """Return whether `close` releases resources. It is a tool if it takes or returns a value, or `open` is one."""
    methods = list_methods(kind)
    if "close" not in methods or "open" in methods:
        return False
    close = inspect.unwrap(kind.close)  # type: ignore[attr-defined]
    return len(inspect.signature(close).parameters) == 1 and not _returns_value(close)


def _returns_value(function: Callable[..., Any]) -> bool:
    """Return whether a function has a `return` of anything but None."""
    for before, step in pairwise(dis.get_instructions(function)):
        if step.opname == "RETURN_CONST" and step.argval is not None:
            return True
        if step.opname == "RETURN_VALUE" and (before.opname, before.argval) != ("LOAD_CONST", None):
            return True
    return False
