"""Import of reward code from a file, a package in a folder, or an installed module."""

from __future__ import annotations

import hashlib
import re
import sys
import threading
from importlib import import_module, invalidate_caches
from importlib.machinery import ModuleSpec
from importlib.util import find_spec, module_from_spec
from pathlib import Path
from types import ModuleType

_LOCK = threading.RLock()
_RELATIVE_IMPORT = re.compile(rb"^[ \t]*from +\.", re.MULTILINE)


def import_source(source: str) -> ModuleType:
    """Import `file.py`, an installed `package.module`, or `FOLDER/package.module`. Raises what the import raises."""
    path = Path(source).expanduser()
    with _LOCK:
        if source.endswith(".py"):
            return _import_file(path.resolve())
        if path.name == source:
            return import_module(source)
        package, *parts = path.name.split(".")
        _extend_path(path.parent)
        return _import_member(path.parent / package, parts)


def _import_file(path: Path) -> ModuleType:
    """Execute a file once per process and content, or import it within its package if it has relative imports.

    Its folder, and the folder that holds its package, are appended to `sys.path`.
    """
    source = path.read_bytes()
    package = path.parent
    while package.name and (package.parent / "__init__.py").is_file():
        package = package.parent
    if (package / "__init__.py").is_file():
        _extend_path(package.parent)
    _extend_path(path.parent)
    if _RELATIVE_IMPORT.search(source) and "." not in path.stem:
        parts = path.relative_to(package).with_suffix("").parts
        return _import_member(package, [part for part in parts if part != "__init__"])
    return _execute_once(ModuleType(_name_module(bytes(path) + source)), path, source)


def _import_member(package: Path, parts: list[str]) -> ModuleType:
    """Import a module of the package in a folder. The package gets another name if its own is taken."""
    name = package.name
    init = package / "__init__.py"
    if not package.is_dir():
        raise ModuleNotFoundError(f"there is no folder {package}")
    spec = find_spec(name) if name.isidentifier() else None
    if spec is None or list(spec.submodule_search_locations or ())[:1] != [str(package)]:
        name = _name_module(bytes(package))
        spec = ModuleSpec(name, None, is_package=True)
        spec.submodule_search_locations = [str(package)]
        _execute_once(module_from_spec(spec), init, init.read_bytes() if init.is_file() else b"")
    return import_module(".".join([name, *parts]))


def _execute_once(module: ModuleType, path: Path, source: bytes) -> ModuleType:
    """Return the loaded module of this name, or else register `module` and execute the source of `path` in it."""
    if module.__name__ not in sys.modules:
        sys.modules[module.__name__] = module
        module.__file__ = str(path)
        try:
            exec(compile(source, path, "exec", dont_inherit=True), vars(module))
        except BaseException:
            del sys.modules[module.__name__]
            raise
    return sys.modules[module.__name__]


def _name_module(identity: bytes) -> str:
    """Return a module name that no other code uses."""
    return f"symphony_reward_{hashlib.sha256(identity).hexdigest()[:16]}"


def _extend_path(folder: Path) -> None:
    """Make a folder's modules importable, without hiding installed ones."""
    if str(folder) not in sys.path:
        sys.path.append(str(folder))
        invalidate_caches()
