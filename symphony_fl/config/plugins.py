"""Plug-ins: components from outside the package, in an installed distribution or in one Python file.

A distribution announces them by entry points (groups `symphony_fl.rules`, `symphony_fl.skills`, ...), each of which
loads a module, or a function, that calls `symphony_fl.register`. They are there wherever it is installed. A file is
named by a recipe (`plugins: [my_skill.py]`) and is for runs on this machine only: a device loads no code that a recipe
names.

A recipe's `plugins`, resolved, list the run's requirements, so they are part of its digest and of the
handshake: `file:/path#hash` of a file's content, `package:name==version` of a distribution whose components
it uses.
"""

from __future__ import annotations

import hashlib
import importlib.util
import sys
from collections.abc import Iterable, Sequence
from functools import lru_cache
from importlib.metadata import EntryPoint, entry_points
from pathlib import Path

from symphony_fl import registry
from symphony_fl.errors import LocalError

FILE = "file:"
PACKAGE = "package:"
HASH_DIGITS = 16
MAX_FILE = 1 << 20  # bytes


class PluginError(LocalError, ValueError):
    """An unusable plug-in. The message names it and the reason, and is not sent over the network."""


def resolve(entry: str, beside: Path) -> str:
    """Return the stored form of an item of `plugins`, `file:/absolute/path#hash`. Stored forms are unchanged.

    Parameters
    ----------
    beside : the folder that a relative path starts from

    Raises
    ------
    PluginError
        There is no such file, or the item is not a Python file.
    """
    if entry.startswith((FILE, PACKAGE)):
        return entry
    if not entry.endswith(".py"):
        raise PluginError(
            f"plugins: {entry!r}: must be a Python file; installed plug-ins are discovered through their entry points"
        )
    path = (beside / Path(entry).expanduser()).resolve()
    return f"{FILE}{path}#{_hash_file(path)}"


def activate(entries: Iterable[str], *, files: bool) -> None:
    """Register the components of a recipe's resolved plug-ins in this process.

    Parameters
    ----------
    files : whether code may be loaded from files; False where the recipe came over a network

    Raises
    ------
    PluginError
        An entry may not be loaded, changed since the recipe was made, is of another version, or fails.
    """
    load_installed()
    for entry in entries:
        if entry.startswith(PACKAGE):
            _check_installed(entry)
        elif not files:
            raise PluginError(
                "plugins: a received recipe must not name a plug-in file",
                "plugins: devices do not load code named in a recipe; install the plug-in on the device",
            )
        else:
            _load_file(entry)


def needed(used: Sequence[tuple[str, str]]) -> list[str]:
    """Return the `package:` entry of each distribution that provides one of the `used` (kind, name) components."""
    providers = {registry.providers(kind, name) for kind, name in used}
    return sorted(name for name in providers if name.startswith(PACKAGE))


@lru_cache(maxsize=1)
def load_installed() -> None:
    """Load the entry points of all installed plug-ins, once per process.

    Raises
    ------
    PluginError
        One of them fails; it is named, since a run without it might mean something else.
    """
    installed = entry_points()  # reads the metadata of all distributions
    for kind in (*registry.PLUGGABLE, *registry.PLAIN):
        for entry in installed.select(group=f"symphony_fl.{kind}"):
            with registry.providing(_format_provider(entry)):
                try:
                    loaded = entry.load()
                    if callable(loaded) and not isinstance(loaded, type):
                        loaded()
                except (Exception, SystemExit) as error:
                    raise PluginError(
                        f"plug-in {_format_provider(entry)}: entry point {entry.name!r} of symphony_fl.{kind}: "
                        f"{type(error).__name__}: {error}"
                    ) from error


def _format_provider(entry: EntryPoint) -> str:
    """Return `package:name==version` of the distribution that declares an entry point."""
    assert entry.dist is not None, entry
    return f"{PACKAGE}{entry.dist.name}=={entry.dist.version}"


def _check_installed(entry: str) -> None:
    """Raise PluginError unless the distribution `package:name==version` has registered a component here."""
    providers = {
        component.provider for kind in registry.KINDS for component in registry.components(kind).values()
    } | {provider for kind in registry.PLAIN for _, provider in registry.items(kind).values()}
    if entry not in providers:
        name = entry.removeprefix(PACKAGE).partition("==")[0]
        versions = [item for item in providers if item.startswith(f"{PACKAGE}{name}==")]
        installed = versions[0].removeprefix(PACKAGE) if versions else "none"
        raise PluginError(
            f"plugins: the run requires {entry.removeprefix(PACKAGE)}; installed version: {installed}"
        )


def _load_file(entry: str) -> None:
    """Import the plug-in `file:/path#hash` once, with its folder appended to `sys.path`.

    Raises PluginError if the file is unreadable, no longer has that hash, or fails on import.
    """
    file, _, wanted = entry.removeprefix(FILE).rpartition("#")
    path = Path(file)
    actual = _hash_file(path)
    if actual != wanted:
        raise PluginError(
            f"plugins: {path}: changed since the run started (digest {actual}, expected {wanted}); restore "
            "the file or start a new run"
        )
    name = f"symphony_plugin_{actual}"
    if name in sys.modules:
        return
    if str(path.parent) not in sys.path:  # it can import the modules next to it
        sys.path.append(str(path.parent))
    spec = importlib.util.spec_from_file_location(name, path)
    assert spec is not None and spec.loader is not None, path
    module = importlib.util.module_from_spec(spec)
    sys.modules[name] = module
    try:
        with registry.providing(entry):
            spec.loader.exec_module(module)
    except (Exception, SystemExit) as error:
        del sys.modules[name]
        raise PluginError(f"plugins: {path}: {type(error).__name__}: {error}") from error


def _hash_file(path: Path) -> str:
    """Return the first 16 hex digits of a file's SHA-256. Raises PluginError if it is unreadable or over 1 MiB."""
    try:
        data = path.read_bytes()
    except OSError as error:
        raise PluginError(f"plugins: {path}: cannot be read ({error.strerror})") from None
    if len(data) > MAX_FILE:
        raise PluginError(f"plugins: {path}: {len(data)} bytes exceed the limit of {MAX_FILE}")
    return hashlib.sha256(data).hexdigest()[:HASH_DIGITS]
