"""The names that a release's manual shows: Python's, commands, flags, routes and recipe keys.

Write them with the release's tree on the path, given any finished run: `python documented_names.py RUN > FILE.json`.
"""

import inspect
import json
import re
import sys
from importlib import import_module
from pathlib import Path
from pkgutil import resolve_name

import typer

import symphony_fl as sf
from symphony_fl.cli.main import _app
from symphony_fl.config.option import Options, get_options

_IMPORT = re.compile(r"^ *from (symphony_fl[\w.]*) import ([\w, ]+)$", re.MULTILINE)


def list_arguments(function):
    """Return arguments as in a definition, such as `["a", "b=", "*", "c"]`; None without a signature."""
    try:
        parameters = inspect.signature(function).parameters.values()
    except TypeError, ValueError:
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


def list_python_names():
    """Return the arguments of the public API with its methods, and of what the manual and the examples import."""
    root = Path(sf.__file__).parents[1]
    paths = []
    for module in ("symphony_fl", "symphony_fl.flower"):
        for name in import_module(module).__all__:
            paths.append(f"{module}:{name}")
            if isinstance(value := resolve_name(paths[-1]), type):
                paths += [f"{module}:{name}.{one}" for one in vars(value) if _is_method(value, one)]
    for file in (root / "README.md", *root.glob("docs/*.md"), *root.glob("examples/**/*.py")):
        for module, names in _IMPORT.findall(file.read_text(encoding="utf-8")):
            paths += [f"{module}:{name.strip()}" for name in names.split(",")]
    return {path: " ".join(list_arguments(resolve_name(path)) or ()) for path in sorted(paths)}


def _is_method(kind, name):
    return not name.startswith(("_", "model_")) and inspect.isroutine(getattr(kind, name))


def list_options():
    """Return the recipe keys of every built-in section."""
    sf.load_recipe("default")  # imports the sections
    sections = [Options]
    for section in sections:
        sections += [
            sub for sub in section.__subclasses__() if sub.__module__.startswith("symphony_fl.config")
        ]
    return {section.__name__: " ".join(get_options(section)) for section in sections[1:]}


def list_commands():
    """Return the flags of every command, and the choices of its parameters."""
    return {
        name: " ".join(
            word
            for parameter in command.params
            for word in (
                *(flag for flag in (*parameter.opts, *parameter.secondary_opts) if flag.startswith("-")),
                *getattr(parameter.type, "choices", ()),
            )
        )
        for name, command in typer.main.get_command(_app()).commands.items()
    }


def list_routes(run):
    """Return the method and path of every route of a run's gateway."""
    from symphony_fl.gateways.app import create_app, parts_of

    parts = parts_of(run)
    parts.store.close()
    pending, routes = list(create_app(parts, "http://testserver").routes), set()
    for route in pending:
        pending += getattr(getattr(route, "original_router", route), "routes", ())
        routes |= {f"{method} {route.path}" for method in getattr(route, "methods", None) or ()}
    return sorted(routes)


if __name__ == "__main__":
    names = {"python": list_python_names(), "commands": list_commands(), "options": list_options()}
    print(json.dumps(names | {"routes": list_routes(Path(sys.argv[1]))}, indent=1))
