"""Calls outside episodes, under the same permissions and resets."""

from __future__ import annotations

from collections.abc import Callable
from copy import deepcopy
from functools import partial

from symphony_fl.learning.environments.seeding import call_seeded, restore_generators
from symphony_fl.learning.environments.servers.server import Session
from symphony_fl.learning.environments.toolkit import Toolkit
from symphony_fl.learning.environments.tools import Arguments, ServerError, Tool, ToolkitError
from symphony_fl.learning.environments.worker import TimeLimitError, run_calls
from symphony_fl.sources.tools.words import READING, find_concepts, split_name


class Trials:
    """A toolkit's tools in one state at a time. It ends the toolkit's batch of episodes.

    Attributes
    ----------
    signatures : of the offered tools, by name.
    origins : the server of each tool that has one.
    readers : the tools that only read, by their name or their server's hint.
    """

    def __init__(self, load: Callable[[], Toolkit], seconds: float) -> None:
        self._load = load
        self._seconds = seconds
        self._tools: dict[str, Tool] = {}
        self._sessions: dict[str, Session] = {}
        self._lost: set[str] = set()  # tools that hung or lost their server
        self._count = 0
        self._servers = load().servers
        self.signatures = {tool["name"]: tool for tool in load().signatures[""]}
        self.origins = {name: one.name for one in self._servers for name in (*one.allowed, *one.validators)}
        self._allowed = {name: one.declarations[name] for one in self._servers for name in one.allowed}
        self.readers = set(filter(self._is_reader, {*self.signatures, *self._allowed}))

    def list_catalogues(self) -> list[str]:
        """Return the readers that need no argument, including allowed ones that the model is not offered."""
        schemas = {name: one["inputSchema"] for name, one in self._allowed.items()}
        schemas |= {name: one["parameters"] for name, one in self.signatures.items()}
        return [
            name for name, schema in schemas.items() if name in self.readers and not schema.get("required")
        ]

    def restart(self) -> None:
        """Return to the initial state, unless that needs a new process."""
        if not any(server.settings.fresh for server in self._servers):
            self._tools = {}

    def call(self, name: str, arguments: Arguments) -> str:
        """Return a call's result or error as the model would see it. Raises ToolkitError."""
        result = ServerError("no answer") if name in self._lost else self._run(name, deepcopy(arguments))
        if isinstance(result, TimeLimitError | ServerError):
            self._lost.add(name)
            self._tools = {}
        text = str({"error": str(result)} if isinstance(result, Exception) else result)
        return text.encode(errors="replace").decode()

    def _run(self, name: str, arguments: Arguments) -> object:
        if not self._tools:
            self._open()
        tool = self._tools.get(name)
        if tool and not tool.is_remote:
            self._count += 1
            seeded = partial(call_seeded, partial(tool.call, arguments), self._count)
            with restore_generators():
                return run_calls([seeded], self._seconds)[0]
        try:
            return (
                tool.call(arguments) if tool else self._sessions[self.origins[name]].call(name, **arguments)
            )
        except ToolkitError:
            raise
        except (ValueError, ServerError) as error:
            return error

    def _open(self) -> None:
        toolkit = self._load()
        toolkit.release_instances()
        self._sessions = {
            one.name: one.open_session({}, self._seconds, is_request=False) for one in toolkit.servers
        }
        self._tools = toolkit.bind_tools(toolkit.take_instance(""), self._sessions.values())

    def _is_reader(self, name: str) -> bool:
        hint = self._allowed.get(name, {}).get("annotations", {}).get("readOnlyHint")
        return bool(READING & find_concepts(*split_name(name)[:1]) if hint is None else hint)
