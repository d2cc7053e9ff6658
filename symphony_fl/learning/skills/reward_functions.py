"""Users' reward functions, called as TRL's ``GRPOTrainer`` calls them.

    def reward(prompts, completions, completion_ids, trainer_state, log_metric, log_extra, **columns): ...

A function is synchronous or asynchronous and returns one number or None per completion. Departures from TRL: a
function without ``**kwargs`` receives only the arguments it names, and NaN or infinity is an error.
"""

from __future__ import annotations

import asyncio
import hashlib
import inspect
import logging
import math
import re
import statistics
import sys
import threading
import traceback
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache, cached_property
from pathlib import Path
from types import ModuleType, SimpleNamespace
from typing import Any

from symphony_fl.errors import LocalError
from symphony_fl.learning.skills.base import SkillError
from symphony_fl.learning.skills.reward_models import RewardModel
from symphony_fl.learning.skills.reward_source import SourceError, build_source
from symphony_fl.storage.folders import made, write_atomically

logger = logging.getLogger(__name__)

MAX_METRICS = 200  # distinct names between two calls of `take_metrics`
_IMPORT_LOCK = threading.RLock()


class RewardError(LocalError, SkillError):
    """A reward function cannot be loaded, failed or returned invalid rewards.

    The message may quote private rows, so the network learns only the name of this class.
    """


@dataclass(frozen=True)
class RewardFunctions:
    """A weighted sum of reward functions, loaded at first use.

    Attributes
    ----------
    entries : ``file.py:function`` or ``model:NAME[:LABEL]`` each.
    weights : one per entry; empty means 1 each.
    """

    entries: tuple[str, ...]
    weights: tuple[float, ...] = ()
    _logged: dict[str, list[float]] = field(default_factory=dict, init=False, repr=False, compare=False)

    def load(self) -> tuple[Callable[..., Any], ...]:
        """Import and return the functions. Raise `RewardError` if an entry or a weight is invalid."""
        return self._functions

    @cached_property
    def _functions(self) -> tuple[Callable[..., Any], ...]:
        """The callables of `entries`, loaded on first use. Raises RewardError for an invalid entry or weights."""
        if len(self.weights) not in (0, len(self.entries)) or not all(map(math.isfinite, self.weights)):
            raise RewardError(
                f"reward_weights = {list(self.weights)}: must be one finite number for each of the "
                f"{len(self.entries)} reward functions"
            )
        return tuple(map(_load_function, self.entries))

    def __call__(
        self,
        prompts: Sequence[Any],
        completions: Sequence[Any],
        completion_ids: Sequence[Sequence[int]],
        columns: Mapping[str, Sequence[Any]],
        *,
        step: int = 0,
        max_steps: int = 0,
    ) -> list[float]:
        """Return each completion's weighted total reward, or NaN where every function returned None.

        All sequences hold one item per completion. Where a prompt is a list of messages, a text completion is passed
        as a list of one assistant message. Each function's rewards are recorded for `take_metrics`. Raises
        `RewardError` if a function fails or returns invalid rewards.
        """
        replies = [
            [{"role": "assistant", "content": reply}]
            if isinstance(reply, str) and not isinstance(prompt, str)
            else reply
            for prompt, reply in zip(prompts, completions, strict=True)
        ]
        batch = {**columns, "prompts": prompts, "completions": replies, "completion_ids": completion_ids}
        hooks = {
            "trainer_state": SimpleNamespace(global_step=step, max_steps=max_steps),
            "log_metric": lambda name, value: self._log(
                f"reward_metric/{clean_metric_name(name)}", [float(value)]
            ),
            "log_extra": lambda column, values: logger.debug("reward column %s: %s", column, values),
        }
        names = [clean_metric_name(entry.rpartition(":")[2].rpartition("/")[2]) for entry in self.entries]
        terms: list[list[float]] = [[] for _ in replies]
        for index, (entry, function) in enumerate(zip(self.entries, self.load(), strict=True)):
            arguments = {name: list(values) for name, values in batch.items()} | hooks
            rewards = _check_rewards(entry, _call_function(entry, function, arguments), len(replies))
            suffix = f"-{index + 1}" if names.count(names[index]) > 1 else ""
            self._log(f"reward_function/{names[index]}{suffix}", rewards.values())
            for row, reward in rewards.items():
                terms[row].append(reward * (self.weights[index] if self.weights else 1.0))
        if not all(math.isfinite(sum(row)) for row in terms):
            raise RewardError("the weighted sum of the rewards overflows; lower reward_weights")
        return [sum(row) if row else math.nan for row in terms]

    def take_metrics(self) -> dict[str, float]:
        """Return and reset the means of each function's rewards and of the values passed to ``log_metric``."""
        metrics = {name: statistics.fmean(values) for name, values in self._logged.items() if values}
        self._logged.clear()
        return metrics

    def _log(self, name: str, values: Iterable[float]) -> None:
        """Record a metric's finite values for `take_metrics`. Raises `RewardError` beyond `MAX_METRICS` names."""
        if name not in self._logged and len(self._logged) >= MAX_METRICS:
            raise RewardError(f"reward functions may log at most {MAX_METRICS} different metrics")
        self._logged.setdefault(name, []).extend(filter(math.isfinite, values))


def save_reward(function: Callable[..., Any], folder: Path) -> str:
    """Write a file from which other processes can load `function`, and return its ``file.py:function`` entry.

    Raises
    ------
    RewardError
        The function, or a value that it uses, cannot be written as source code.
    """
    if not callable(function):
        raise RewardError(f"reward {function!r:.80}: must be a function or 'file.py:function'")
    try:
        name, source = build_source(function)
    except SourceError as error:
        raise RewardError(
            f"reward {getattr(function, '__name__', type(function).__name__)!r} cannot be passed to the agents' "
            f"processes: {error}. Define it in a file of its own and pass 'file.py:function'."
        ) from None
    data = source.encode()
    file = made(Path(folder)).resolve() / f"{name}_{hashlib.sha256(data).hexdigest()[:12]}.py"
    write_atomically(file, data)
    entry = f"{file}:{name}"
    _load_function(entry)
    return entry


def _load_function(entry: str) -> Callable[..., Any]:
    """Return the callable of `file.py:function`, executing the file, or of `model:NAME[:LABEL]`. Raises RewardError."""
    if entry.startswith("model:"):
        model = RewardModel(*entry.split(":", 2)[1:])
        try:
            model.check()
        except ValueError as error:
            raise RewardError(f"reward {entry!r}: {error}") from None
        return model
    file, _, name = entry.rpartition(":")
    if not file.endswith(".py") or not name.isidentifier():
        raise RewardError(f"reward {entry!r}: must have the form file.py:function or model:NAME[:LABEL]")
    path = Path(file).expanduser().resolve()
    if not path.is_file():
        raise RewardError(f"reward {entry!r}: there is no file {path}")
    try:
        members = vars(_import_file(path))
    except (Exception, SystemExit) as error:
        raise RewardError(f"reward {entry!r}: import failed: {_describe_error(error, entry)}") from error
    if not callable(members.get(name)):
        available = ", ".join(key for key, value in members.items() if inspect.isfunction(value)) or "none"
        raise RewardError(f"reward {entry!r}: the file has no function {name!r}; its functions: {available}")
    function: Callable[..., Any] = members[name]
    return function


def _import_file(path: Path) -> ModuleType:
    """Execute a file as a module, once per process and content. Its folder is appended to `sys.path`."""
    source = path.read_bytes()
    name = f"symphony_reward_{hashlib.sha256(bytes(path) + source).hexdigest()[:16]}"
    with _IMPORT_LOCK:
        if name not in sys.modules:
            if str(path.parent) not in sys.path:
                sys.path.append(str(path.parent))
            module = sys.modules[name] = ModuleType(name)
            module.__file__ = str(path)
            try:
                exec(compile(source, path, "exec", dont_inherit=True), vars(module))
            except BaseException:
                del sys.modules[name]
                raise
        return sys.modules[name]


def _call_function(entry: str, function: Callable[..., Any], arguments: dict[str, Any]) -> Any:
    """Call a reward function with the keyword arguments that it accepts, and return its result, awaited if needed.

    Raises a `RewardError` that names `entry` if an argument is missing or the function fails.
    """
    signature = inspect.signature(function, follow_wrapped=False)
    available = ", ".join(arguments)
    if not any(parameter.kind is parameter.VAR_KEYWORD for parameter in signature.parameters.values()):
        arguments = {name: value for name, value in arguments.items() if name in signature.parameters}
    try:
        signature.bind(**arguments)
    except TypeError as error:
        raise RewardError(
            f"reward {entry!r}: {error}; available columns and arguments: {available}"
        ) from None
    try:
        result = function(**arguments)
        if inspect.isawaitable(result):
            result = asyncio.run_coroutine_threadsafe(_await_result(result), _start_event_loop()).result()
        return list(result) if inspect.isgenerator(result) else result
    except (Exception, SystemExit) as error:
        raise RewardError(f"reward {entry!r} failed: {_describe_error(error, entry)}") from error


async def _await_result(result: Awaitable[Any]) -> Any:
    """Await a reward function's result, turning `SystemExit` into `RuntimeError`."""
    try:
        return await result
    except SystemExit as error:  # would stop the loop and leave the caller waiting
        raise RuntimeError(f"the function called exit({error.code!r})") from error


@cache
def _start_event_loop() -> asyncio.AbstractEventLoop:
    """Start one loop for all calls, because asynchronous clients stay bound to the loop of their first use."""
    loop = asyncio.new_event_loop()
    threading.Thread(target=loop.run_forever, name="reward-functions", daemon=True).start()
    return loop


def _check_rewards(entry: str, result: Any, count: int) -> dict[int, float]:
    """Return a function's rewards by completion index, without those that are None.

    Raises `RewardError` unless `result` holds `count` values, each a finite number or None.
    """
    values = result.tolist() if hasattr(result, "tolist") else result
    if not isinstance(values, list | tuple) or len(values) != count:
        raise RewardError(
            f"reward {entry!r} returned {result!r:.80}; it must return a list of {count} rewards, one per completion"
        )
    rewards = {}
    for index, value in enumerate(values):
        if value is None:
            continue
        try:
            finite = math.isfinite(value)
        except (TypeError, ValueError, OverflowError, RuntimeError):
            finite = False
        if not finite:
            raise RewardError(
                f"reward {entry!r} returned {value!r:.80}; a reward must be a finite number or None"
            )
        rewards[index] = float(value)
    return rewards


def _describe_error(error: BaseException, entry: str) -> str:
    """Format an exception with the line of the user's file that raised it."""
    file = str(Path(entry.rpartition(":")[0]).expanduser().resolve())
    lines = [frame.lineno for frame in traceback.extract_tb(error.__traceback__) if frame.filename == file]
    return f"{type(error).__name__}: {error}" + (f" (line {lines[-1]})" if lines else "")


def clean_metric_name(name: object) -> str:
    """Return a name as at most 64 letters, digits, hyphens and underscores, for use within a metric key."""
    return re.sub(r"[^A-Za-z0-9_-]", "_", str(name))[:64] or "_"
