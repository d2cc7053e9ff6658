"""An MCP server's tools, under its owner's permissions, with a state for each episode.

The episodes of a batch advance together. With `fresh`, each has a process of its own. With `reset`, they take turns
on one server: before each call, it is reset and the episode's earlier calls are repeated.
"""

from __future__ import annotations

import glob
import hashlib
import logging
import os
import re
import shutil
import tempfile
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext
from fnmatch import fnmatchcase
from functools import cached_property, partial
from importlib.util import find_spec
from itertools import islice
from pathlib import Path
from typing import TYPE_CHECKING, Any

from filelock import FileLock
from platformdirs import user_cache_path

from symphony_fl.environment import format_install_command
from symphony_fl.tools.arguments import get_cell
from symphony_fl.tools.permissions import Access, Permissions
from symphony_fl.tools.servers.cleanup import Cleanup
from symphony_fl.tools.servers.settings import FOLDER, ServerSettings, expand_variables, read_servers
from symphony_fl.tools.tool import (
    Arguments,
    ServerError,
    SessionExpired,
    Tool,
    ToolkitError,
    build_signature,
    build_validator,
)

if TYPE_CHECKING:
    from symphony_fl.tools.servers.connection import Connection

logger = logging.getLogger(__name__)

MAX_LISTED = 256  # entries of `files`


class Instance:
    """A server's temporary folder and connection. Both are made at first use."""

    def __init__(self, settings: ServerSettings, base: Path) -> None:
        self._settings = settings
        self._base = base
        self._connection: Connection | None = None
        self._folder: Path | None = None
        self._cleanup: Cleanup

    def make_folder(self) -> Path:
        """Return the folder, which starts as a copy of `files`."""
        if self._folder is None:
            self._folder = Path(tempfile.mkdtemp(prefix="symphony-episode-")).resolve()
            self._cleanup = Cleanup(self._folder)
            if self._settings.files:
                source = self._base / Path(self._settings.files).expanduser()
                shutil.copytree(source, self._folder, dirs_exist_ok=True, ignore_dangling_symlinks=True)
        return self._folder

    def connect(self) -> Connection:
        """Return the connection, which is a new one after a failure. Raises ServerError."""
        from symphony_fl.tools.servers.connection import Connection

        if self._connection is None or not self._connection.is_open:
            self._connection = Connection(self._settings, self._base, self.make_folder(), self._cleanup)
        return self._connection

    def close(self) -> None:
        """Stop the server, and delete the folder."""
        if self._connection is not None:
            self._connection.close()
        if self._folder is not None:
            shutil.rmtree(self._folder, ignore_errors=True)
            self._cleanup.cancel()
        self._connection = None
        self._folder = None


class Server:
    """One server of a file. It is started to list its tools. Raises ToolkitError.

    Attributes
    ----------
    signatures : of the tools that the model is offered.
    access : the permission of each tool, whether it is offered or not.
    renamed : the new name of each tool that `qualify_names` has changed. Its declaration keeps the server's own.
    is_down : a start has failed in this batch, so no further one is tried.
    """

    def __init__(self, name: str, settings: ServerSettings, file: Path) -> None:
        self.name = name
        self.settings = settings
        self.label = f"{file.name}, server {name!r}"
        self.is_down = False
        self.renamed: dict[str, str] = {}
        self._base = file.parent
        self._warned: set[str] = set()
        self._fresh: list[Instance] = []
        self._shared = Instance(settings, self._base)
        try:
            self.declarations = {one["name"]: one for one in self._shared.connect().list_tools()}
        except (ServerError, ValueError) as error:
            raise ToolkitError(f"{self.label}: {error}") from None
        finally:
            self._shared.close()  # a process that only plans needs no server
        if settings.reset and settings.reset not in self.declarations:
            raise self._reject_name("reset", settings.reset)
        self.access = self._grant_access()
        offered = [self.declarations[one] for one in self._select_names("tools", settings.tools)]
        self.validators = {one["name"]: build_validator(one["name"], one["inputSchema"]) for one in offered}
        self.signatures = [
            build_signature(one["name"], one.get("description"), one["inputSchema"]) for one in offered
        ]

    def qualify_names(self, names: Iterable[str]) -> None:
        """Put the server's name before that of these tools."""
        prefix = re.sub(r"\W", "_", self.name, flags=re.ASCII)
        self.renamed = {name: f"{prefix}_{name}" for name in names}

        def rekey[T](values: Mapping[str, T]) -> dict[str, T]:
            return {self.renamed.get(name, name): one for name, one in values.items()}

        self.declarations = rekey(self.declarations)
        self.access = rekey(self.access)
        self.validators = rekey(self.validators)
        self.signatures = [
            one | {"name": name} for one, name in zip(self.signatures, self.validators, strict=True)
        ]

    def list_roots(self) -> list[str]:
        """Return the folders among the server's arguments, with "." for its temporary one."""
        words = [expand_variables(one, Path()) for one in self.settings.args]
        start = self._base / expand_variables(self.settings.cwd, Path())
        return [one for one in words if one and os.path.isdir(start / one)]

    def list_files(self) -> list[str]:
        """Return the relative paths of some entries of `files`, except hidden ones."""
        if not self.settings.files:
            return []
        source = self._base / Path(self.settings.files).expanduser()
        return sorted(islice(glob.iglob("**", root_dir=source, recursive=True), MAX_LISTED))

    def open_session(self, row: Mapping[str, Any], seconds: float, *, is_request: bool) -> Session:
        """Return the server as one episode sees it. A user's requests share one state, which is never reset."""
        instance = self._shared
        if self.settings.fresh and not is_request:
            instance = Instance(self.settings, self._base)
            self._fresh.append(instance)
        return Session(self, instance, row, seconds, is_request)

    def release_sessions(self) -> None:
        """Stop the instances of the last batch."""
        self.is_down = False
        while self._fresh:
            self._fresh.pop().close()

    def close(self) -> None:
        """Stop all instances."""
        self.release_sessions()
        self._shared.close()

    @cached_property
    def lock(self) -> AbstractContextManager[Any]:
        """Excludes the other agents of this machine, if they reset the same state."""
        if self.settings.uses_folder:
            return nullcontext()
        address = self.settings.url or repr((self.settings.command, self.settings.args))
        folder = user_cache_path("symphony-fl") / "locks"
        return FileLock(folder / hashlib.sha256(address.encode()).hexdigest()[:8])

    def warn_once(self, problem: str) -> None:
        """Log a problem that has not been logged yet."""
        if problem not in self._warned:
            self._warned.add(problem)
            logger.warning("%s: %s", self.label, problem)

    def list_warnings(self) -> Iterator[str]:
        """Yield the settings that the owner should check before training."""
        if unused := self.settings.model_extra:
            yield f"{self.label}: these keys have no effect here: {', '.join(unused)}"
        access = {name: self.access[name] for name in self.validators}
        if self.settings.fresh and Access.UNDECLARED in access.values():
            yield (
                f'{self.label}: "fresh" restarts the server, but cannot protect data outside ${{{FOLDER}}}, so tools '
                'that may write are not executed; if they reach no such data, add "disposable": true'
            )
        writers = [name for name, one in access.items() if one is Access.DISPOSABLE]
        if writers and not (self.settings.fresh or self.settings.reset):
            yield f'{self.label}: all episodes share the effects of {", ".join(writers)}; "reset" can undo them'

    def _grant_access(self) -> dict[str, Access]:
        """Return each tool's permission. A server's own hint counts only if the owner has written an `allow`."""
        settings = self.settings
        self._select_names("read_only", settings.read_only or ())
        permissions = Permissions(settings.read_only, bool(settings.reset) or settings.disposable)
        access = dict.fromkeys(self.declarations, Access.NEVER)
        for name in self._select_names("allow", ["*"] if settings.allow is None else settings.allow):
            hint = self.declarations[name].get("annotations", {}).get("readOnlyHint")
            trusts_hint = settings.allow is not None and settings.read_only is None
            access[name] = Access.READS if hint and trusts_hint else permissions.get_access(name)
        return access

    def _select_names(self, key: str, patterns: Sequence[str]) -> list[str]:
        """Return the tools that match any pattern, besides the reset. Raises ToolkitError if one matches none."""
        for pattern in patterns:
            if not any(fnmatchcase(name, pattern) for name in self.declarations):
                raise self._reject_name(key, pattern)
        names = [name for name in self.declarations if name != self.settings.reset]
        return [name for name in names if any(fnmatchcase(name, pattern) for pattern in patterns)]

    def _reject_name(self, key: str, name: str) -> ToolkitError:
        known = ", ".join(self.declarations) or "none"
        return ToolkitError(f'{self.label}: "{key}" names {name!r}, but its tools are: {known:.1000}')


class Session:
    """A server in the state of one episode. Reward functions receive these as `servers`."""

    def __init__(
        self, server: Server, instance: Instance, row: Mapping[str, Any], seconds: float, is_request: bool
    ) -> None:
        self._server = server
        self._instance = instance
        self._row = row
        self._seconds = seconds
        self._is_request = is_request
        self._history: list[tuple[str, Arguments, str]] = []

    @property
    def folder(self) -> Path:
        """The episode's `${EPISODE_DIR}`."""
        if not self._server.settings.fresh:
            raise ToolkitError(f'{self._server.label}: an episode has its own folder only with "fresh": true')
        return self._instance.make_folder()

    def stamp_files(self) -> set[tuple[Path, int, int]] | None:
        """Return the paths, sizes and times of the episode's own files; None if the server keeps its data elsewhere."""
        if not (self._server.settings.fresh and self._server.settings.files):
            return None
        return {
            (path, status.st_size, status.st_mtime_ns)
            for path in self.folder.rglob("*")
            for status in [path.lstat()]
        }

    def list_tools(self) -> list[Tool]:
        """Return the tools that the model is offered."""
        server = self._server
        return [
            Tool(one, partial(self._answer, name), validate, is_remote=True, access=server.access[name])
            for one, (name, validate) in zip(server.signatures, server.validators.items(), strict=True)
        ]

    def call(self, name: str, /, **arguments: Any) -> str:
        """Execute an allowed tool. Raises ValueError if it fails or is not allowed, and ServerError."""
        server = self._server
        name = server.renamed.get(name, name)  # a reward function names a tool as its server does
        if server.access.get(name, Access.NEVER) is Access.NEVER:
            raise ValueError(f'{name} was not executed, because "allow" does not name it')
        if server.is_down:
            raise ServerError("is not running")
        own_name = server.declarations[name]["name"]
        try:
            try:
                result = self._execute(own_name, arguments)
            except SessionExpired:
                result = self._execute(own_name, arguments)
        except ServerError as error:
            server.warn_once(f"{error}. The episode ends, and the next one connects again.")
            raise
        self._history.append((own_name, arguments, str(result)))
        if isinstance(result, ValueError):
            raise result
        return result

    def _execute(self, name: str, arguments: Arguments) -> str | ValueError:
        """Return the result of a call in the episode's state."""
        server = self._server
        resets = bool(server.settings.reset) and not self._is_request
        connection = self._connect()
        with server.lock if resets else nullcontext():
            if resets and not (server.settings.fresh and self._history):
                self._restore(connection)
            return self._attempt(connection, name, arguments)

    def _answer(self, name: str, arguments: Arguments) -> str:
        """Answer a call by the model."""
        return self.call(name, **self._server.validators[name](arguments))

    def _connect(self) -> Connection:
        try:
            return self._instance.connect()
        except ServerError:
            self._server.is_down = True
            raise

    def _attempt(self, connection: Connection, name: str, arguments: Arguments) -> str | ValueError:
        try:
            return connection.call(name, arguments, self._seconds)
        except ValueError as error:
            return error

    def _restore(self, connection: Connection) -> None:
        """Call the reset with the row's columns that it names, and repeat the episode's calls."""
        server = self._server
        names = server.declarations[server.settings.reset]["inputSchema"].get("properties", ())
        cells = {name: cell for name in names if (cell := get_cell(self._row, name)) is not None}
        if isinstance(error := self._attempt(connection, server.settings.reset, cells), ValueError):
            raise ToolkitError(f"{server.label}: the reset failed: {error!s:.400}")
        for name, arguments, result in self._history:
            if str(self._attempt(connection, name, arguments)) != result:
                server.warn_once(f'{name} gave another result after the reset; if it draws ids, use "fresh"')


def separate_names(servers: Sequence[Server]) -> None:
    """Qualify the names that several servers have. A tool keeps its name if no other server offers one with it."""
    offered = Counter(name for server in servers for name in server.validators)
    declared = Counter(name for server in servers for name in server.declarations)
    for server in servers:
        server.qualify_names(
            name
            for name in server.declarations
            if name != server.settings.reset
            and (offered if name in server.validators else declared)[name] > 1
        )


def load_servers(entry: str) -> list[Server]:
    """Return the servers of an `mcpServers` file. Raises ToolkitError."""
    file = Path(entry).expanduser().absolute()
    servers = read_servers(file)
    if find_spec("mcp") is None:
        raise ToolkitError(f"--tools {entry}: needs the MCP client: {format_install_command('mcp')}")
    return [Server(name, settings, file) for name, settings in servers.items()]
