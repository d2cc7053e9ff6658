"""A user's environments and tools, by the contract of TRL's `environment_factory` and `tools`.

    class Shop:
        def reset(self, **row): ...   # may return text, which is appended to the prompt
        def find_order(self, email: str) -> str: ...   # every public method is a tool, with a docstring
        def get_reward(self) -> float: ...   # optional

Departures: `reset` receives only the columns that it names, and the global random generators are seeded by the row
first, so that the episodes of a group face the same task. `done` ends an episode, and `close` cleans up.
"""

from __future__ import annotations

import atexit
import inspect
import logging
import os
from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from copy import deepcopy
from dataclasses import replace
from fnmatch import filter as match_names
from functools import lru_cache, partial
from pathlib import Path
from statistics import mode
from typing import Any

import numpy as np

from symphony_fl.data.errors import RowError
from symphony_fl.learning.skills.reward_functions import describe_error
from symphony_fl.storage.folders import is_json_file
from symphony_fl.tools.arguments import ResetArguments, get_cell, match_name
from symphony_fl.tools.frameworks import convert_tool_object, is_tool_object
from symphony_fl.tools.functions import FunctionSchema
from symphony_fl.tools.loading import (
    has_cleanup,
    import_code,
    list_methods,
    load_declarations,
    load_factories,
    load_permissions,
    load_tools,
)
from symphony_fl.tools.permissions import READ_ONLY, Access
from symphony_fl.tools.seeding import call_seeded, restore_generators
from symphony_fl.tools.servers.server import Session, load_servers, separate_names
from symphony_fl.tools.tool import Tool, ToolkitError
from symphony_fl.tools.worker import TimeLimitError, Worker, get_worker, run_calls

logger = logging.getLogger(__name__)

ROUTE = "environment"  # the column that selects among several environments
MAX_TOOLS = 1024
SETUP_SECONDS = 120.0  # at least, for a constructor, `reset` and `get_reward`


class RouteError(ToolkitError, RowError):
    """A row fits none of the environments."""


class Toolkit:
    """The loaded code of `--env` and `--tools`, with a pool of instances. Use `load_toolkit`.

    Attributes
    ----------
    signatures : the tools of each environment, by its name. A single environment, or none, has the name "".
    access : the permission of each tool, by its name.
    has_reward : whether an environment defines `get_reward`.
    is_plain : whether the rules are those of `tasks.rows.episodes=plain`.
    """

    def __init__(self, env: str, tools: Sequence[str], is_plain: bool = False) -> None:
        self.env = env
        self.is_plain = is_plain
        self._label = f"--env {env}" if env else "--tools"
        files = [entry for entry in tools if not is_json_file(entry)]
        self._members = [(entry, load_tools(entry, finds_objects=not is_plain)) for entry in files]
        self._permissions = {entry: load_permissions("--tools", entry) for entry in files}
        declared = {entry: load_declarations(entry) for entry in tools if is_json_file(entry)}
        self._declared = [one for members in declared.values() for one in members]
        self.servers = [one for entry in tools if declared.get(entry) == [] for one in load_servers(entry)]
        names = [server.name for server in self.servers]
        if len(set(names)) < len(names):
            raise ToolkitError(f"--tools: two servers are named {mode(names)!r}; rename one")
        separate_names(self.servers)
        self._factories = load_factories(env) if env else {"": object}
        if env:  # by TRL's contract, `reset` discards all that an episode has done
            own = load_permissions("--env", env)
            self._permissions[env] = replace(own, disposable=own.disposable is not False)
        self._idle: dict[str, list[Any]] = defaultdict(list)
        self._busy: list[tuple[str, Any]] = []
        self._holders: list[Any] = []  # the batch's instances of the classes in `tools`
        self._kept: dict[type, Any] | None = None  # those of a conversation
        self._schemas: dict[type, dict[str, FunctionSchema]] = {}
        self._worker = get_worker()
        self._process = os.getpid()
        atexit.register(self.close)
        self.samples = {name: self.take_instance(name) for name in self._factories}
        offered = {name: self._list_offered(one) for name, one in self.samples.items()}
        self.signatures = {name: [tool.signature for tool in own] for name, own in offered.items()}
        self.access = {tool.name: tool.access for own in offered.values() for tool in own}
        for entry in (one for one in files if ":" not in one):  # a single member leaves other tools out
            for pattern in self._permissions[entry].read_only or ():
                if not match_names(self.access, pattern):
                    known = ", ".join(self.access)
                    raise ToolkitError(
                        f"--tools {entry}: {READ_ONLY} names {pattern!r}, but the tools are: {known:.1000}"
                    )
        self.has_reward = any(hasattr(one, "get_reward") for one in self.samples.values())
        self._arguments = {
            name: ResetArguments(one.reset, name and ROUTE) for name, one in self.samples.items() if env
        }

    def route(self, row: Mapping[str, Any]) -> str:
        """Return the name of a row's environment. Raises ToolkitError."""
        name = "" if "" in self._factories else match_name(str(get_cell(row, ROUTE)), self._factories)
        if name not in self._factories:
            names = ", ".join(self._factories)
            raise RouteError(
                f"the column {ROUTE!r} is {get_cell(row, ROUTE)!r:.60}, but must be one of {names}; "
                "a plain text starts with NAME:"
            )
        return name

    def bind(self, row: Mapping[str, Any], *, pads: bool) -> dict[str, Any]:
        """Return a row's arguments for `reset`. With `pads`, a missing column is None. Raises RouteError."""
        name = self.route(row)
        try:
            return self._arguments[name].bind(row, pads=pads) if self.env else {}
        except ValueError as error:
            raise RouteError(f"--env {self.env}: {error}") from None

    def take_instance(self, name: str) -> Any:
        """Return an idle or a new instance, which is the caller's until `release_instances`."""
        idle = self._idle[name]
        instance = (
            idle.pop() if idle else self._set_up("the constructor", self._factories[name], SETUP_SECONDS)
        )
        if self.env and not callable(getattr(instance, "reset", None)):
            raise ToolkitError(
                f"--env {self.env}: {type(instance).__name__} needs a method reset(self, **row)"
            )
        self._busy.append((name, instance))
        return instance

    def keep_objects(self) -> None:
        """Let all episodes until `close` share one instance of each class in `tools`, as a conversation needs."""
        self._kept = {}

    def release_instances(self) -> None:
        """End the last batch. An instance that can be closed is closed, and any other is reused."""
        for server in self.servers:
            server.release_sessions()
            if self._worker is not get_worker():  # after a time-out, a new toolkit takes over
                server.close()
        closing = list(filter(self.can_close, self._holders))
        self._holders = []
        while self._busy:
            name, instance = self._busy.pop()
            if self.can_close(instance):
                closing.append(instance)
            else:
                self._idle[name].append(instance)
        for result in run_calls([one.close for one in closing], SETUP_SECONDS):
            if isinstance(result, Exception):
                logger.warning("%s: close failed: %s", self._label, describe_error(result, self.env))

    def close(self) -> None:
        """Release all resources. Later episodes acquire them again."""
        if os.getpid() != self._process:  # a forked child owns none of them
            return
        self._holders += (self._kept or {}).values()
        self._kept = None
        self.release_instances()
        for server in self.servers:
            server.close()

    def can_close(self, instance: Any) -> bool:
        """Return whether an instance's `close` cleans up, instead of being a tool."""
        return not self.is_plain and has_cleanup(type(instance))

    def is_done(self, instance: Any) -> bool:
        """Return whether an environment's attribute `done` is true."""
        if self.is_plain or inspect.getattr_static(instance, "done", None) is None:
            return False
        done = self._set_up("done", lambda: instance.done, SETUP_SECONDS)
        return isinstance(done, bool | np.bool_) and bool(done)

    def discard_instance(self, instance: Any) -> None:
        """Never reuse an instance, whose call may still be running."""
        self._busy = [pair for pair in self._busy if pair[1] is not instance]

    def reset(self, instance: Any, row: Mapping[str, Any], seed: int, seconds: float, *, pads: bool) -> str:
        """Start an episode, and return the text for its prompt. With `pads`, a missing column is None."""
        if not self.env:
            return ""
        values = deepcopy(self.bind(row, pads=pads))  # the episodes of a group have the same row
        reset = partial(instance.reset, **values)
        with restore_generators():
            text = self._set_up("reset", partial(call_seeded, reset, seed), seconds)
        if not isinstance(text, str | None):
            raise ToolkitError(f"--env {self.env}: reset returned {text!r:.80}; it must return text or None")
        return text or ""

    def list_tools(self, instance: Any) -> dict[str, Callable[..., Any]]:
        """Return the Python tools of an instance's episode as functions, by name."""
        return {name: tool.function or tool for name, tool in self.bind_tools(instance, ()).items()}

    def bind_tools(self, instance: Any, sessions: Iterable[Session]) -> dict[str, Tool]:
        """Return an episode's tools by name. Each class in `tools` gets a new instance. Raises ToolkitError."""
        tools = []
        for entry, members in self._members:
            tools += self._grant_access(entry, [tool for one in members for tool in self._bind_member(one)])
        tools += self._declared
        tools += [tool for session in sessions for tool in session.list_tools()]
        tools += self._grant_access(self.env, self._bind_methods(instance))
        named = {tool.name: tool for tool in tools}
        if len(named) < len(tools):
            fix = 'choose one in a server\'s "tools"' if self.servers else "rename one"
            raise ToolkitError(f"two tools are named {mode(tool.name for tool in tools)!r}; {fix}")
        return named

    def _grant_access(self, entry: str, tools: Iterable[Tool]) -> list[Tool]:
        """Return tools with the permissions that their file declares."""
        return [replace(tool, access=self._permissions[entry].get_access(tool.name)) for tool in tools]

    def _bind_member(self, member: Tool | type) -> list[Tool]:
        """Return a tool, or those of a class's new instance."""
        if isinstance(member, Tool):
            return [member]
        if self._kept is not None and member in self._kept:
            holder = self._kept[member]
        else:
            holder = self._set_up(f"{member.__name__}()", member, SETUP_SECONDS)
            if self._kept is None:
                self._holders.append(holder)
            else:
                self._kept[member] = holder
        return [convert_tool_object(holder)] if is_tool_object(holder) else self._bind_methods(holder)

    def list_names(self, access: Access) -> list[str]:
        """Return the tools with a permission."""
        return [name for name, own in self.access.items() if own is access]

    def _bind_methods(self, instance: Any) -> list[Tool]:
        """Return an instance's public methods as tools."""
        kind = type(instance)
        if kind not in self._schemas:
            for name, _ in inspect.getmembers(kind, is_tool_object):
                if not (self.is_plain or name.startswith("_")):
                    raise ToolkitError(
                        f"{kind.__name__}.{name}: a method is a tool as it is; remove its decorator"
                    )
            names = [name for name in list_methods(kind) if name != "close" or not self.can_close(instance)]
            self._schemas[kind] = {name: FunctionSchema(name, getattr(instance, name)) for name in names}
        return [schema.bind(getattr(instance, name)) for name, schema in self._schemas[kind].items()]

    def collect_rewards(self, instances: Sequence[Any], seconds: float) -> list[Any]:
        """Return each instance's `get_reward()`, or None where there is none. Raises ToolkitError."""
        calls = [getattr(one, "get_reward", lambda: None) for one in instances]
        return [self._check("get_reward", one) for one in run_calls(calls, max(seconds, SETUP_SECONDS))]

    def _set_up(self, subject: str, call: Callable[[], Any], seconds: float) -> Any:
        """Return the result of a call that must succeed."""
        return self._check(subject, run_calls([call], max(seconds, SETUP_SECONDS))[0])

    def _check(self, subject: str, result: Any) -> Any:
        """Return a result of `run_calls`, or raise ToolkitError if it is an exception."""
        if isinstance(result, TimeLimitError):
            raise ToolkitError(f"{self._label}: {subject} timed out; raise tasks.rows.tool_seconds")
        if isinstance(result, Exception):
            raise ToolkitError(
                f"{self._label}: {subject} failed: {describe_error(result, self.env)}"
            ) from result
        return result

    def _list_offered(self, instance: Any) -> list[Tool]:
        """Return the tools of an instance's episodes. Raises ToolkitError."""
        sessions = [server.open_session({}, SETUP_SECONDS, is_request=True) for server in self.servers]
        tools = list(self.bind_tools(instance, sessions).values())
        if not 1 <= len(tools) <= MAX_TOOLS:
            wanted = 'in the servers\' "tools"' if self.servers else "public functions"
            raise ToolkitError(
                f"{self.env or '--tools'}: has {len(tools)} tools, but needs 1 to {MAX_TOOLS} {wanted}"
            )
        return tools


def load_toolkit(
    env: str, tools: tuple[str, ...], rewards: tuple[str, ...] = (), is_plain: bool = False
) -> Toolkit:
    """Return the toolkit of `FILE.py:NAME` and of files of tools. It is loaded again after a time-out.

    The files of `rewards` are imported with it, because their functions run on the same thread.
    """
    files = [Path(one.rpartition(":")[0] or one).expanduser() for one in (env, *tools)]
    stamps = tuple(one.stat().st_mtime_ns for one in files if one.is_file())
    return _load_once(env, tools, rewards, is_plain, get_worker(), stamps)


@lru_cache(maxsize=8)
def _load_once(
    env: str,
    tools: tuple[str, ...],
    rewards: tuple[str, ...],
    is_plain: bool,
    worker: Worker,
    stamps: tuple[int, ...],
) -> Toolkit:
    """Build a toolkit once for each worker and version of its files."""
    for entry in rewards:
        if (source := entry.rpartition(":")[0]).endswith(".py"):
            import_code("--reward", entry, source)
    return Toolkit(env, tools, is_plain)
