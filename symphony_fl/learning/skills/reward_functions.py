"""Users' reward functions: their loading, the checks of their results, and their weighted sum.

A function gives one number or None per completion. Unlike in TRL, NaN or infinity is an error.
"""

from __future__ import annotations

import hashlib
import inspect
import logging
import math
import re
import statistics
import traceback
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import cache, cached_property
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from symphony_fl.errors import LocalError
from symphony_fl.learning.skills.base import SkillError
from symphony_fl.learning.skills.reward_calls import ArgumentError, RewardCaller
from symphony_fl.learning.skills.reward_imports import import_source
from symphony_fl.learning.skills.reward_models import RewardModel
from symphony_fl.learning.skills.reward_source import SourceError, build_source
from symphony_fl.storage.folders import made, write_atomically

logger = logging.getLogger(__name__)

MAX_METRICS = 200  # distinct names between two calls of `take_metrics`


class RewardError(LocalError, SkillError):
    """A reward function cannot be loaded, failed or returned invalid rewards.

    The message may quote private rows, so the network learns only the name of this class.
    """


@dataclass(frozen=True)
class RewardFunctions:
    """A weighted sum of reward functions, loaded at first use.

    Attributes
    ----------
    entries : ``file.py:function``, ``module:function`` or ``model:NAME[:LABEL]`` each.
    weights : one per entry; empty means 1 each.
    """

    entries: tuple[str, ...]
    weights: tuple[float, ...] = ()
    _logged: dict[str, list[float]] = field(default_factory=dict, init=False, repr=False, compare=False)
    _callers: dict[str, RewardCaller] = field(default_factory=dict, init=False, repr=False, compare=False)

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
        answers: Sequence[str] = (),
        source: str = "",
    ) -> list[float]:
        """Return each completion's weighted total reward, or NaN where every function returned None.

        All sequences hold one item per completion. `answers` are the rows' answers and `source` is the dataset's name,
        for functions that require a column that is missing. Each function's rewards are recorded for `take_metrics`.
        Raises `RewardError` if a function fails or returns invalid rewards.
        """
        batch = {**columns, "prompts": prompts, "completions": completions, "completion_ids": completion_ids}
        hooks = {
            "trainer_state": SimpleNamespace(global_step=step, max_steps=max_steps),
            "log_metric": lambda name, value: self._log(
                f"reward_metric/{clean_metric_name(name)}", [float(value)]
            ),
            "log_extra": lambda column, values: logger.debug("reward column %s: %s", column, values),
        }
        names = [clean_metric_name(entry.rpartition(":")[2].rpartition("/")[2]) for entry in self.entries]
        terms: list[list[float]] = [[] for _ in completions]
        for index, (entry, function) in enumerate(zip(self.entries, self.load(), strict=True)):
            try:
                if entry not in self._callers:
                    self._callers[entry] = RewardCaller(function)
                result = self._callers[entry](batch, hooks, answers, source)
            except ArgumentError as error:
                raise RewardError(f"reward {entry!r}: {error}") from None
            except (Exception, SystemExit) as error:
                raise RewardError(f"reward {entry!r} failed: {describe_error(error, entry)}") from error
            rewards = check_rewards(entry, result, len(completions))
            suffix = f"-{index + 1}" if names.count(names[index]) > 1 else ""
            self._log(f"reward_function/{names[index]}{suffix}", rewards.values())
            for row, reward in rewards.items():
                terms[row].append(reward * (self.weights[index] if self.weights else 1.0))
        if not all(math.isfinite(sum(row)) for row in terms):
            raise RewardError("the weighted sum of the rewards overflows; lower reward_weights")
        self._logged.setdefault("sampled/unrewarded", []).extend(float(not row) for row in terms)
        return [sum(row) if row else math.nan for row in terms]

    def take_metrics(self) -> dict[str, float]:
        """Return and reset the means of each function's rewards and of the values passed to ``log_metric``.

        `sampled/unrewarded` is the share of completions for which every function returned None.
        """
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
        entry = save_definition(function, folder)
    except SourceError as error:
        raise RewardError(
            f"reward {getattr(function, '__name__', type(function).__name__)!r} cannot be passed to the agents' "
            f"processes: {error}. Define it in a file of its own and pass 'file.py:function'."
        ) from None
    _load_function(entry)
    return entry


def save_definition(value: Any, folder: Path, ending: str = "") -> str:
    """Write a file that defines a function or a class, and return its ``file.py:NAME`` entry. Raises SourceError.

    `ending` holds further lines of the file.
    """
    name, source = build_source(value)
    data = (source + ending).encode()
    file = made(Path(folder)).resolve() / f"{name}_{hashlib.sha256(data).hexdigest()[:12]}.py"
    write_atomically(file, data)
    return f"{file}:{name}"


def _load_function(entry: str) -> Callable[..., Any]:
    """Return the callable that an entry names, or an instance if it names a class. Raises RewardError."""
    if entry.startswith("model:"):
        model = RewardModel(*entry.split(":", 2)[1:])
        try:
            model.check()
        except ValueError as error:
            raise RewardError(f"reward {entry!r}: {error}") from None
        return model
    source, _, name = entry.rpartition(":")
    if not source or not name.isidentifier():
        raise RewardError(
            f"reward {entry!r}: must have the form file.py:function, module:function or model:NAME[:LABEL]"
        )
    if source.endswith(".py") and not (path := Path(source).expanduser().resolve()).is_file():
        raise RewardError(f"reward {entry!r}: there is no file {path}")
    try:
        module = import_source(source)
        function: Callable[..., Any] | None = getattr(module, name, None)  # a lazy module imports it here
    except (Exception, SystemExit) as error:
        raise RewardError(f"reward {entry!r}: import failed: {describe_error(error, entry)}") from error
    if not callable(function):
        names = [key for key, value in vars(module).items() if inspect.isfunction(value)]
        available = ", ".join(getattr(module, "__all__", names)) or "none"
        raise RewardError(f"reward {entry!r}: there is no function {name!r}; its functions: {available:.500}")
    try:
        return (
            _instantiate(function) if isinstance(function, type) and "__call__" in dir(function) else function
        )
    except (Exception, SystemExit) as error:
        raise RewardError(
            f"reward {entry!r}: {name}() failed: {describe_error(error, entry)}. {_suggest_instance(entry)}"
        ) from error


@cache
def _instantiate(kind: Callable[[], Callable[..., Any]]) -> Callable[..., Any]:
    """Return a class's one instance in this process, since it may hold a model."""
    return kind()


def _suggest_instance(entry: str) -> str:
    """Return the advice for a class or a factory that needs arguments."""
    return (
        f"To configure it, write `reward = {entry.rpartition(':')[2]}(...)` in a file and name file.py:reward"
    )


def check_rewards(entry: str, result: Any, count: int) -> dict[int, float]:
    """Return a function's rewards by completion index, without those that are None.

    Raises `RewardError` unless `result` holds `count` values, each a finite number or None.
    """
    if callable(result):
        raise RewardError(
            f"reward {entry!r} returned a function instead of rewards. {_suggest_instance(entry)}"
        )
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
        except TypeError, ValueError, OverflowError, RuntimeError:
            finite = False
        if not finite:
            raise RewardError(
                f"reward {entry!r} returned {value!r:.80}; a reward must be a finite number or None"
            )
        rewards[index] = float(value)
    return rewards


def describe_error(error: BaseException, entry: str) -> str:
    """Format an exception with the line of the user's file that raised it, or else the last file and line."""
    source = entry.rpartition(":")[0]
    text = f"{type(error).__name__}: {error}"
    file = str(Path(source).expanduser().resolve())
    frames = traceback.extract_tb(error.__traceback__)
    if lines := [frame.lineno for frame in frames if frame.filename == file]:
        return f"{text} (line {lines[-1]})"
    is_internal = frames[-1].filename.startswith(("<", str(Path(__file__).parent)))
    return text if is_internal else f"{text} ({frames[-1].filename}, line {frames[-1].lineno})"


def clean_metric_name(name: object) -> str:
    """Return a name as at most 64 letters, digits, hyphens and underscores, for use within a metric key."""
    return re.sub(r"[^A-Za-z0-9_-]", "_", str(name))[:64] or "_"
