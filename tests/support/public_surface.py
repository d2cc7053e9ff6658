"""Snapshots of a release's public names and arguments, one per line.

Write one from the release's source tree: `PYTHONPATH=. python PATH/TO/public_surface.py MODULE... > VERSION.txt`.
`PACKAGE.*` includes all submodules. A module's public names are its `__all__`, or else those that it defines.
"""

import ast
import inspect
import pkgutil
import sys
from importlib import import_module


def list_arguments(function):
    """Return arguments as in a definition, such as `["a", "b=", "*", "c"]`; None without a signature."""
    try:
        parameters = inspect.signature(function).parameters.values()
    except (TypeError, ValueError):
        return None
    arguments = []
    for one in parameters:
        if one.kind == one.KEYWORD_ONLY and "*" not in arguments:
            arguments.append("*")
        if one.kind not in (one.VAR_POSITIONAL, one.VAR_KEYWORD) and one.name != "self":
            arguments.append(one.name + "=" * (one.default is not one.empty))
    return arguments


def accepts_calls(old, new):
    """Return whether every call that is valid for the `old` arguments binds equally to the `new` ones."""

    def split(arguments):
        names = [argument.rstrip("=") for argument in arguments]
        required = {argument for argument in arguments if argument.isidentifier()}
        return names[: [*names, "*"].index("*")], set(names) - {"*"}, required

    (old_order, old_names, old_required), (order, names, required) = split(old), split(new)
    return order[: len(old_order)] == old_order and old_names <= names and required <= old_required


def list_defined_names(body):
    for node in body:
        if isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef | ast.ClassDef):
            yield node.name
        elif isinstance(node, ast.Assign | ast.AnnAssign):
            for target in getattr(node, "targets", None) or [node.target]:
                yield from (one.id for one in getattr(target, "elts", [target]) if isinstance(one, ast.Name))


def describe(name, value):
    ours = str(getattr(value, "__module__", "")).startswith(("symphony_fl", "clients", "strategies"))
    arguments = list_arguments(value) if ours else None
    yield name if arguments is None else f"{name}({' '.join(arguments)})"
    if ours and isinstance(value, type) and "." not in name:
        for member in vars(value):
            if not member.startswith(("_", "model_")) and f"{member}=" not in (arguments or ()):
                yield from describe(f"{name}.{member}", getattr(value, member))


def print_module(module):
    print(module.__name__)
    defined = list_defined_names(ast.parse(inspect.getsource(module)).body)
    for name in dict.fromkeys(getattr(module, "__all__", defined)):
        if not name.startswith("_") and name not in ("logger", "LOG"):
            for line in describe(name, getattr(module, name)):
                print("", line)


if __name__ == "__main__":
    for pattern in sys.argv[1:]:
        root = import_module(pattern.removesuffix(".*"))
        print_module(root)
        if pattern.endswith(".*"):
            for child in pkgutil.walk_packages(root.__path__, f"{root.__name__}."):
                print_module(import_module(child.name))
