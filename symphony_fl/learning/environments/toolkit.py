"""A user's environments and tools, by the contract of TRL's `environment_factory` and `tools`.

    class Shop:
        def reset(self, **row): ...   # may return text, which is appended to the prompt
        def find_order(self, email: str) -> str: ...   # every public method is a tool, with a Google docstring
        def get_reward(self) -> float: ...   # optional

Departures: `reset` receives only the columns that it names, and the global random generators are seeded by the row
first, so that the episodes of a group face the same task.
"""

from __future__ import annotations

import inspect
import random
import sys
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from copy import deepcopy
from functools import lru_cache, partial
from pathlib import Path
from statistics import mode
from types import ModuleType
from typing import Any

import numpy as np

from symphony_fl.data.errors import RowError
from symphony_fl.errors import LocalError
from symphony_fl.learning.environments.arguments import ResetArguments, get_cell, match_name
from symphony_fl.learning.environments.worker import TimeLimitError, Worker, get_worker, run_calls
from symphony_fl.learning.skills.base import SkillError
from symphony_fl.learning.skills.reward_functions import describe_error
from symphony_fl.learning.skills.reward_imports import import_source

Signature = dict[str, Any]
"""A tool's JSON schema, with `name`, `description` and `parameters`."""

ROUTE = "environment"  # the column that selects among several environments
MAX_TOOLS = 64
SETUP_SECONDS = 120.0  # at least, for a constructor, `reset` and `get_reward`
_importers: dict[str, Worker] = {}  # by module name


class ToolkitError(LocalError, SkillError):
    """An environment or a tool cannot be loaded or set up. The message may quote private rows."""


class RouteError(ToolkitError, RowError):
    """A row fits none of the environments."""


class Toolkit:
    """The loaded code of `--env` and `--tools`, with a pool of instances. Use `load_toolkit`.

    Attributes
    ----------
    signatures : the tools of each environment, by its name. A single environment, or none, has the name "".
    has_reward : whether an environment defines `get_reward`.
    """

    def __init__(self, env: str, tools: Sequence[str]) -> None:
        self.env = env
        self._functions = [pair for entry in tools for pair in _load_tools(entry)]
        self._factories = _load_factories(env) if env else {"": object}
        self._idle: dict[str, list[Any]] = defaultdict(list)
        self._busy: list[tuple[str, Any]] = []
        self.samples = {name: self.take_instance(name) for name in self._factories}
        self.signatures = {name: self._describe_tools(one) for name, one in self.samples.items()}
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

    def release_instances(self) -> None:
        """Make all instances available again."""
        while self._busy:
            name, instance = self._busy.pop()
            self._idle[name].append(instance)

    def discard_instance(self, instance: Any) -> None:
        """Never reuse an instance, whose call may still be running."""
        self._busy = [pair for pair in self._busy if pair[1] is not instance]

    def reset(self, instance: Any, row: Mapping[str, Any], seed: int, seconds: float, *, pads: bool) -> str:
        """Start an episode, and return the text for its prompt. With `pads`, a missing column is None."""
        if not self.env:
            return ""
        values = deepcopy(self.bind(row, pads=pads))  # the episodes of a group have the same row
        with _seed_globals(seed):
            text = self._set_up("reset", partial(instance.reset, **values), seconds)
        if not isinstance(text, str | None):
            raise ToolkitError(f"--env {self.env}: reset returned {text!r:.80}; it must return text or None")
        return text or ""

    def list_tools(self, instance: Any) -> dict[str, Callable[..., Any]]:
        """Return the functions and an instance's public methods, by name."""
        names = [name for name, _ in inspect.getmembers(type(instance), inspect.isfunction)]
        public = [name for name in names if not name.startswith("_") and name not in ("reset", "get_reward")]
        pairs = [*self._functions, *((name, getattr(instance, name)) for name in public)]
        if len(tools := dict(pairs)) < len(pairs):
            raise ToolkitError(f"two tools are named {mode(name for name, _ in pairs)!r}; rename one")
        return tools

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
            raise ToolkitError(f"--env {self.env}: {subject} timed out; raise tasks.rows.tool_seconds")
        if isinstance(result, Exception):
            raise ToolkitError(
                f"--env {self.env}: {subject} failed: {describe_error(result, self.env)}"
            ) from result
        return result

    def _describe_tools(self, instance: Any) -> list[Signature]:
        """Return the signatures of an instance's tools. Raises ToolkitError."""
        from transformers.utils.chat_template_utils import get_json_schema

        signatures = []
        for name, tool in self.list_tools(instance).items():
            try:
                signatures.append(get_json_schema(tool)["function"] | {"name": name})
            except Exception as error:
                raise ToolkitError(
                    f"tool {name!r}: {error}. A tool needs type hints and a docstring with an `Args:` section; "
                    "start the name of any other function with an underscore"
                ) from None
        if not 1 <= len(signatures) <= MAX_TOOLS:
            raise ToolkitError(
                f"{self.env or '--tools'}: has {len(signatures)} tools, but needs 1 to {MAX_TOOLS} public functions"
            )
        return signatures


def load_toolkit(env: str, tools: tuple[str, ...], rewards: tuple[str, ...] = ()) -> Toolkit:
    """Return the toolkit of `FILE.py:NAME` and of files of tools. It is loaded again after a time-out.

    The files of `rewards` are imported with it, because their functions run on the same thread.
    """
    files = [Path(one.rpartition(":")[0] or one).expanduser() for one in (env, *tools)]
    stamps = tuple(one.stat().st_mtime_ns for one in files if one.is_file())
    return _load_once(env, tools, rewards, get_worker(), stamps)


@lru_cache(maxsize=8)
def _load_once(
    env: str, tools: tuple[str, ...], rewards: tuple[str, ...], worker: Worker, stamps: tuple[int, ...]
) -> Toolkit:
    """Build a toolkit once for each worker and version of its files."""
    for entry in rewards:
        if (source := entry.rpartition(":")[0]).endswith(".py"):
            _import("--reward", entry, source)
    return Toolkit(env, tools)


def _import(flag: str, entry: str, source: str) -> ModuleType:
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


def _load_factories(entry: str) -> dict[str, Callable[[], Any]]:
    """Return the factories of `FILE.py:NAME` by their names; a single one has the name ""."""
    source, _, name = entry.rpartition(":")
    if not source or not name.isidentifier():
        raise ToolkitError(f"--env {entry}: must have the form FILE.py:CLASS or MODULE:CLASS")
    module = _import("--env", entry, source)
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


def _load_tools(entry: str) -> list[tuple[str, Callable[..., Any]]]:
    """Return the public functions that a file or module defines or lists in `__all__`, or those of `FILE.py:NAME`."""
    source, _, name = entry.rpartition(":") if ":" in entry else (entry, "", "")
    module = _import("--tools", entry, source)
    if name:
        if callable(value := getattr(module, name, None)):
            return [(name, value)]
        functions: list[Any] = list(value) if isinstance(value, list | tuple) else [value]
    elif hasattr(module, "__all__"):
        functions = [getattr(module, key, None) for key in module.__all__]
    else:
        own = [one for one in vars(module).values() if getattr(one, "__module__", "") == module.__name__]
        functions = [one for one in own if inspect.isfunction(inspect.unwrap(one)) and one.__name__[0] != "_"]
    if not functions or not all(callable(one) and hasattr(one, "__name__") for one in functions):
        raise ToolkitError(
            f"--tools {entry}: must be a file of functions, or FILE.py:NAME of a function or a list"
        )
    return [(one.__name__, one) for one in functions]


@contextmanager
def _seed_globals(seed: int) -> Iterator[None]:
    """Seed the global generators of `random` and NumPy within the block."""
    states = random.getstate(), np.random.get_state()
    random.seed(seed)
    np.random.seed(seed % 2**32)
    try:
        yield
    finally:
        random.setstate(states[0])
        np.random.set_state(states[1])
