"""Source code that recreates a reward function in another process, without pickle or running the user's script.

Objects from importable modules are imported. Functions and plain classes from scripts and notebooks, lambdas and
closures are copied, together with the helpers and the current values of the variables that they use.
"""

from __future__ import annotations

import ast
import dis
import functools
import linecache
import math
import re
import sys
import textwrap
import typing
from collections import Counter, OrderedDict, abc, defaultdict
from collections.abc import Callable, Iterator
from decimal import Decimal
from fractions import Fraction
from logging import Logger, getLogger
from pathlib import Path
from types import CodeType, FunctionType, MethodType, ModuleType
from typing import Any, cast

import numpy as np

from symphony_fl.environment import APP_PACKAGES

_Definition = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda
_HINTS = [typing, *(getattr(module, name) for module in (typing, abc) for name in module.__all__)]


class SourceError(ValueError):
    """A value cannot be written as source code."""


def build_source(function: Callable[..., Any]) -> tuple[str, str]:
    """Return a name and the source of a module that defines `function` under that name.

    Raises SourceError if the function, or a value that it uses, cannot be written as source code.
    """
    writer = _ModuleWriter()
    try:
        expression = writer.express(function)
        writer.write_globals()
    except RecursionError:
        raise SourceError("it uses a value or a nested function that refers to itself") from None
    name = getattr(getattr(function, "func", function), "__name__", "")
    name = name if name.isidentifier() else "reward"
    while writer.globals.get(name, function) is not function:
        name += "_"
    writer.assign(name, expression)
    header = [
        '"""A reward function saved by Symphony-FL."""',
        "from __future__ import annotations",
        "import sys as _sys\nfrom importlib import import_module as _import_module",
        *(f"_sys.path.append({root!r})" for root in sorted(writer.roots)),
    ]
    return name, "\n\n".join(header + writer.statements) + "\n"


class _ModuleWriter:
    """The statements that recreate some values, and the folders that their imports need."""

    def __init__(self) -> None:
        self.statements: list[str] = []
        self.roots: set[str] = set()
        self.globals: dict[str, Any] = {}
        self._pending: list[str] = []
        self._functions: dict[FunctionType, str] = {}
        self._classes: dict[type, str] = {}

    def assign(self, name: str, expression: str) -> None:
        """Append the statement `name = expression`, unless both sides are the same."""
        if name != expression:
            self.statements.append(f"{name} = {expression}")

    def write_globals(self) -> None:
        """Define the globals of the copied functions. They come last, so functions can call each other."""
        while self._pending:
            name = self._pending.pop()
            self.assign(name, self._express_variable(name, self.globals[name]))

    def express(self, value: Any) -> str:
        """Return an expression that recreates `value`, after writing the statements it needs. Raises SourceError."""
        kind = type(value)
        if kind is float and not math.isfinite(value):
            return f"float('{value}')"
        if value is None or kind in (bool, int, float, str, bytes, range):
            return repr(value)
        if kind is dict:
            return "{" + ", ".join(f"{self.express(k)}: {self.express(v)}" for k, v in value.items()) + "}"
        if kind in (list, tuple):
            items = "".join(f"{self.express(item)}, " for item in value)
            return f"[{items}]" if kind is list else f"({items})"
        if kind in (set, frozenset):
            return f"{kind.__name__}([{', '.join(sorted(map(self.express, value)))}])"
        if isinstance(value, ModuleType):
            return self._import(value)
        module = sys.modules.get(getattr(value, "__module__", None) or "")
        if module is not None and _is_importable(module):
            for name, member in vars(module).items():
                if member is value:
                    return f"{self._import(module)}.{name}"
        if isinstance(value, FunctionType):
            return self._functions.get(value) or self._copy_function(value)
        call = _find_constructor(value)
        return self._copy_object(value) if call is None else self._express_call(*call)

    def _express_call(self, function: Any, /, *args: Any, **kwargs: Any) -> str:
        """Return the source of a call of `function` with these arguments."""
        keywords = [f"**{self.express(kwargs)}"] if kwargs else []
        return f"{self.express(function)}({', '.join([*map(self.express, args), *keywords])})"

    def _express_variable(self, name: str, value: Any) -> str:
        """Return `express(value)`, adding the variable's name to any SourceError."""
        try:
            return self.express(value)
        except SourceError as error:
            raise SourceError(f"variable {name!r}: {error}") from None

    def _import(self, module: ModuleType) -> str:
        """Return an expression that imports a module, and record its folder in `roots` unless it is installed.

        Raises SourceError if another process could not import it by name.
        """
        if not _is_importable(module):
            raise SourceError(f"module {module.__name__!r} cannot be imported by name")
        root = _find_import_root(module)
        if root is not None and not {"site-packages", "dist-packages"} & set(root.parts):
            self.roots.add(str(root))
        return f"_import_module({module.__name__!r})"

    def _copy_object(self, value: Any) -> str:
        """Return an expression for a partial, a cached function, a plain class or a callable instance of one.

        Raises SourceError for any other value.
        """
        kind = type(value)
        if isinstance(value, functools.partial):
            return self._express_call(functools.partial, value.func, *value.args, **value.keywords)
        if hasattr(value, "cache_parameters"):
            decorator = self._express_call(functools.lru_cache, **value.cache_parameters())
            return f"{decorator}({self.express(value.__wrapped__)})"
        if isinstance(value, type):
            return self._classes.get(value) or self._copy_class(value)
        if not (callable(value) and kind.__bases__ == (object,) and hasattr(value, "__dict__")):
            raise SourceError(f"an object of type {kind.__name__} cannot be written as source code")
        constructor = self.express(kind)
        state = self.express(vars(value))
        name = f"_object_{len(self.statements)}"
        self.statements.append(f"{name} = object.__new__({constructor})\nvars({name}).update({state})")
        return name

    def _copy_class(self, kind: type) -> str:
        """Write a class with its methods and attributes, and return the name of the copy. Raises SourceError."""
        members = {
            name: value
            for name, value in vars(kind).items()
            if not name.startswith("__") or callable(value) or isinstance(value, property)
        }
        if type(kind) is not type or kind.__bases__ != (object,) or hasattr(kind, "__dataclass_fields__"):
            raise SourceError(f"class {kind.__name__} is not defined in an importable module")
        definition = f"type({kind.__name__!r}, (), {self.express(members)})"
        self._classes[kind] = name = f"_class_{len(self._classes)}"
        self.assign(name, definition)
        return name

    def _copy_function(self, function: FunctionType) -> str:
        """Write a function's definition with its current closure and defaults, and return the name of the copy.

        The globals that it uses are queued for `write_globals`.
        """
        code = function.__code__
        node = _find_definition(function)
        mangled = f"_{code.co_qualname.rpartition('.')[0].rpartition('.')[2].lstrip('_')}__"
        if mangled != "___" and any(
            str(item.argval).startswith(mangled) for item in _walk_instructions(code)
        ):
            raise SourceError(f"{code.co_qualname} uses a name that is private to its class")
        cells = zip(code.co_freevars, function.__closure__ or (), strict=True)
        closure = {name: cell.cell_contents for name, cell in cells}
        values = ", ".join(self._express_variable(*item) for item in closure.items())
        # Defaults and decorators have been evaluated already: copy their results, not their expressions.
        defaults = {
            key: self.express(value)
            for key in ("__defaults__", "__kwdefaults__")
            if (value := getattr(function, key))
        }
        node.args.defaults = []
        node.args.kw_defaults = [None] * len(node.args.kwonlyargs)
        name = f"_{code.co_name.strip('<>')}_{len(self._functions)}"
        if isinstance(node, ast.Lambda):
            source = f"{name} = {ast.unparse(node)}"
        else:
            node.name = name
            node.decorator_list = []
            source = ast.unparse(node)
        if closure:
            body = textwrap.indent(f"{source}\nreturn {name}", "    ")
            source = f"def _bind({', '.join(closure)}):\n{body}\n\n{name} = _bind({values})"
        self.statements += [source, *(f"{name}.{key} = {value}" for key, value in defaults.items())]
        self._functions[function] = name
        self._collect_globals(function)
        for used in ast.walk(node):  # a tool's type hints are evaluated
            value = function.__globals__.get(used.id) if isinstance(used, ast.Name) else None
            if any(value is hint for hint in _HINTS):
                self.assign(cast(ast.Name, used).id, self.express(value))
        return name

    def _collect_globals(self, function: FunctionType) -> None:
        """Queue the globals that a function reads for `write_globals`, and record the paths and submodules it imports.

        Raises SourceError if two copied functions give one name different values.
        """
        instructions = list(_walk_instructions(function.__code__))
        attributes = {item.argval for item in instructions if item.opname in ("LOAD_ATTR", "LOAD_METHOD")}
        for item in instructions:
            name = item.argval
            if item.opname == "IMPORT_NAME" and (script := function.__globals__.get("__file__")):
                self.roots.add(str(Path(script).resolve().parent))
            if item.opname not in ("LOAD_GLOBAL", "LOAD_NAME") or name not in function.__globals__:
                continue
            value = function.__globals__[name]
            if name not in self.globals:
                self._pending.append(name)
            if self.globals.setdefault(name, value) is not value:
                raise SourceError(f"it uses two different global variables named {name!r}")
            if isinstance(value, ModuleType):
                self._import_submodules(value, attributes)

    def _import_submodules(self, package: ModuleType, attributes: set[str]) -> None:
        """Repeat imports such as ``import xml.dom.minidom``, which bind only the top-level name."""
        for attribute in sorted(attributes):
            module = sys.modules.get(f"{package.__name__}.{attribute}")
            if module is not None:
                statement = self._import(module)
                if statement not in self.statements:
                    self.statements.append(statement)
                self._import_submodules(module, attributes - {attribute})


def _find_constructor(value: Any) -> tuple[Any, ...] | None:
    """Return a function and the arguments with which it recreates a value of a common library type, or None."""
    if isinstance(value, re.Pattern):
        return re.compile, value.pattern, value.flags
    if isinstance(value, Path):
        return Path, str(value.absolute())
    if isinstance(value, Decimal | Fraction):
        return type(value), str(value)
    if isinstance(value, Counter | OrderedDict):
        return type(value), dict(value)
    if isinstance(value, defaultdict):
        return defaultdict, value.default_factory, dict(value)
    if isinstance(value, np.ndarray):
        return np.array, value.tolist(), value.dtype.str
    if isinstance(value, np.generic):
        return type(value), value.item()
    if isinstance(value, Logger):
        return getLogger, value.name
    if isinstance(value, staticmethod | classmethod):
        return type(value), value.__func__
    if isinstance(value, property):
        return property, value.fget, value.fset
    if isinstance(value, MethodType):
        return getattr, value.__self__, value.__name__
    return None


def _is_importable(module: ModuleType) -> bool:
    """Return whether an agent's process would get this module by importing its name."""
    package = module.__name__.partition(".")[0]
    if package in ("__main__", "__mp_main__", *APP_PACKAGES):  # other modules have these names in an agent
        return False
    return package in sys.stdlib_module_names or _find_import_root(module) is not None


def _find_import_root(module: ModuleType) -> Path | None:
    """Return the folder from which a module outside the standard library can be imported by its name."""
    parts = tuple(module.__name__.split("."))
    location = next(iter(getattr(module, "__path__", ())), None) or getattr(module, "__file__", None)
    if not location or parts[0] in sys.stdlib_module_names:
        return None
    path = Path(location).absolute()
    path = path.with_name(path.name.partition(".")[0])
    return path.parents[len(parts) - 1] if path.parts[-len(parts) :] == parts else None


def _walk_instructions(code: CodeType) -> Iterator[dis.Instruction]:
    """Yield the bytecode instructions of a code object and of all functions nested in it."""
    yield from dis.get_instructions(code)
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from _walk_instructions(constant)


def _find_definition(function: FunctionType) -> _Definition:
    """Return a function's syntax tree from its file or notebook cell. Raises SourceError if it is not available.

    `inspect.getsource` cannot isolate a lambda.
    """
    code = function.__code__
    try:
        tree = ast.parse("".join(linecache.getlines(code.co_filename, function.__globals__)))
    except SyntaxError:
        tree = ast.parse("")
    candidates = [
        node
        for node in ast.walk(tree)
        if isinstance(node, _Definition)
        and getattr(node, "name", "<lambda>") == code.co_name
        and [*getattr(node, "decorator_list", ()), node][0].lineno == code.co_firstlineno
    ]
    if len(candidates) > 1:  # lambdas on one line: take the last whose body starts before the instructions
        start = min(((line, column) for line, _, column, end in code.co_positions() if end), default=(0, 0))
        bodies = {(n.body.lineno, n.body.col_offset): n for n in candidates if isinstance(n, ast.Lambda)}
        candidates = [bodies[position] for position in sorted(bodies) if position <= start]
    if not candidates:
        raise SourceError(f"the source code of {code.co_name} is not available")
    return candidates[-1]
