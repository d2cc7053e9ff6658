"""Calls outside episodes, under the same permissions and resets."""

from __future__ import annotations

from collections.abc import Callable
from copy import deepcopy
from functools import partial

from symphony_fl.tools.permissions import Access
from symphony_fl.tools.seeding import call_seeded, restore_generators
from symphony_fl.tools.servers.server import Server, Session
from symphony_fl.tools.tool import NOT_EXECUTED, Arguments, ServerError, Tool, ToolkitError
from symphony_fl.tools.toolkit import Toolkit
from symphony_fl.tools.worker import TimeLimitError, run_calls


class Trials:
    """A toolkit's tools in one state at a time. It ends the toolkit's batch of episodes. With `is_dry`, none runs.

    Attributes
    ----------
    signatures : of the offered tools, by name.
    origins : the server of each tool that has one.
    readers : the tools that only read, by their owner's word or their server's hint. A hint permits nothing.
    has_effect : whether the last call changed its server's files; None if they are not known, or it only reads.
    """

    def __init__(self, load: Callable[[], Toolkit], seconds: float, *, is_dry: bool = False) -> None:
        self._load = load
        self._seconds = seconds
        self._tools: dict[str, Tool] = {}
        self._sessions: dict[str, Session] = {}
        self._lost: set[str] = set()  # tools that hung or lost their server
        self._count = 0
        self._is_changed = False  # since the initial state
        self.has_effect: bool | None = None
        self._servers = load().servers
        self.signatures = {tool["name"]: tool for tool in load().signatures[""]}
        self.origins = {
            name: one.name for one in self._servers for name in (*_list_allowed(one), *one.validators)
        }
        self._allowed = {name: one.declarations[name] for one in self._servers for name in _list_allowed(one)}
        self._access = {name: one.access[name] for one in self._servers for name in _list_allowed(one)}
        self._access |= load().access
        self._is_dry = is_dry
        self.readers = set(filter(self._is_reader, {*self.signatures, *self._allowed}))

    def list_catalogues(self) -> list[str]:
        """Return the readers that need no argument, offered or not, and the offered tools that take none."""
        schemas = {name: one["inputSchema"] for name, one in self._allowed.items()}
        schemas |= {name: one["parameters"] for name, one in self.signatures.items()}
        readers = [name for name, one in schemas.items() if name in self.readers and not one.get("required")]
        others = [
            name
            for name, tool in self.signatures.items()
            if name not in self.readers
            and self._get_hint(name) is None
            and not tool["parameters"]["properties"]
        ]
        return list(filter(self.can_run, readers + others))

    def can_run(self, name: str) -> bool:
        """Return whether calls of a tool are executed."""
        return self._access[name].runs_in_training and not self._is_dry

    def list_paths(self, name: str) -> tuple[list[str], list[str]]:
        """Return the folders that a tool's server is given, and the entries of its `files`."""
        for server in self._servers:
            if server.name == self.origins.get(name):
                return server.list_roots(), server.list_files()
        return [], []

    def restart(self) -> None:
        """Return to the initial state. A server's process is only replaced if a call may have changed its data."""
        if self._is_changed or not any(server.settings.fresh for server in self._servers):
            self._tools = {}

    def call(self, name: str, arguments: Arguments) -> str:
        """Return a call's result or error as the model would see it. Raises ToolkitError."""
        if not self._tools:
            self._open()
        before = self._stamp_files(name)
        result = ServerError("no answer") if name in self._lost else self._run(name, deepcopy(arguments))
        self.has_effect = None if before is None else self._stamp_files(name) != before
        if before is not None:
            self._is_changed |= bool(self.has_effect)
        elif self._may_write(name):
            self._is_changed |= not isinstance(result, Exception)
        if isinstance(result, TimeLimitError | ServerError):
            self._lost.add(name)
            self._tools = {}
        text = str({"error": str(result)} if isinstance(result, Exception) else result)
        return text.encode(errors="replace").decode()

    def _may_write(self, name: str) -> bool:
        return name not in self.readers and self.can_run(name)

    def _stamp_files(self, name: str) -> object:
        is_watched = name in self.origins and self._may_write(name)
        return self._sessions[self.origins[name]].stamp_files() if is_watched else None

    def _run(self, name: str, arguments: Arguments) -> object:
        tool = self._tools.get(name)
        runs = self.can_run(name)

        def run() -> object:
            if tool is None:  # a reader that the model is not offered
                return self._sessions[self.origins[name]].call(name, **arguments) if runs else NOT_EXECUTED
            if runs:
                return tool.call(arguments)
            tool.validate(arguments)
            return NOT_EXECUTED

        if tool and not tool.is_remote:
            self._count += 1
            seeded = partial(call_seeded, run, self._count)
            with restore_generators():
                return run_calls([seeded], self._seconds)[0]
        try:
            return run()
        except ToolkitError:
            raise
        except (ValueError, ServerError) as error:
            return error

    def _open(self) -> None:
        toolkit = self._load()
        toolkit.release_instances()
        self._is_changed = False
        self._sessions = {
            one.name: one.open_session({}, self._seconds, is_request=False) for one in toolkit.servers
        }
        self._tools = toolkit.bind_tools(toolkit.take_instance(""), self._sessions.values())

    def _is_reader(self, name: str) -> bool:
        return self._access[name] is Access.READS or self._get_hint(name) is True

    def _get_hint(self, name: str) -> object:
        return self._allowed.get(name, {}).get("annotations", {}).get("readOnlyHint")


def _list_allowed(server: Server) -> list[str]:
    return [name for name, access in server.access.items() if access.runs_in_training]
