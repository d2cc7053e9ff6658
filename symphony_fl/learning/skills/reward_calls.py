"""The calling conventions of published reward functions.

    def reward(prompts, completions, completion_ids, trainer_state, log_metric, log_extra, **columns): ...  # TRL
    def compute_score(data_source, solution_str, ground_truth, extra_info): ...  # verl
    def compute_score(data_sources, solution_strs, ground_truths, extra_infos): ...  # verl's batch manager

Departures: a function without ``**kwargs`` receives only the arguments it names, and one that reads messages gets them
for plain rows too.
"""

from __future__ import annotations

import asyncio
import inspect
import re
import threading
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from functools import cache
from numbers import Real
from typing import Any

Batch = dict[str, Sequence[Any]]
"""Argument name -> one value per completion."""

_ANSWER_NAMES = ("solution", "answer", "ground_truth")
_VERL_TEXTS = ("solution_str", "solution_strs", "predict_str", "model_output")
_GUARDED_READ = re.compile(r"""\btry:.*\[(0|-1)\](\[|\.get\()["']content["']""", re.DOTALL)


class ArgumentError(TypeError):
    """A reward function requires an argument that the rows do not provide."""


class _Message(dict[str, str]):
    """A message that records whether a function read it."""

    is_read = False

    def __getitem__(self, key: str) -> str:
        self.is_read = True
        return super().__getitem__(key)

    def get(self, key: str, default: Any = None) -> Any:
        """Return a field, or `default`."""
        self.is_read = True
        return super().get(key, default)


class RewardCaller:
    """Calls one function in its own convention."""

    def __init__(self, function: Callable[..., Any]) -> None:
        self._function = function
        self._signature = inspect.signature(function, follow_wrapped=False)
        self._names = {
            *self._signature.parameters,
            *inspect.signature(function).parameters,
        }  # also behind decorators
        self._reads_messages = False
        self._hides_errors = _hides_errors(function)

    def __call__(self, batch: Batch, hooks: Mapping[str, Any], answers: Sequence[str], source: str) -> Any:
        """Return the function's unchecked rewards. Raises ArgumentError, and whatever the function raises.

        `answers` and `source` stand in for missing columns with the rows' answers and the dataset's name.
        """
        text_name = next((name for name in _VERL_TEXTS if name in self._names and name not in batch), "")
        if text_name and "completions" not in self._names:
            rows = _build_verl_rows(batch, answers, source)
            return self._call_verl(rows, text_name, hooks["log_metric"])
        for name in _ANSWER_NAMES if any(answers) else ():
            if (parameter := self._signature.parameters.get(name)) and parameter.default is parameter.empty:
                batch = {name: answers} | batch
        if not all(isinstance(prompt, str) for prompt in batch["prompts"]) or self._reads_messages:
            return self._call_trl(_convert_to_messages(batch, dict), hooks)
        if self._hides_errors:
            result = self._try_messages(batch, hooks)
            self._hides_errors = False
            if self._reads_messages:
                return result
        try:
            return self._call_trl(batch, hooks)
        except TypeError, AttributeError, LookupError, AssertionError, ValueError:
            result = self._try_messages(batch, hooks)
            if self._reads_messages:
                return result
            raise

    def _try_messages(self, batch: Batch, hooks: Mapping[str, Any]) -> Any:
        """Call the function with messages, and set `_reads_messages` if it read one.

        Only then does its result or error count: ``gold in completion`` also runs on a list, and is always false.
        """
        batch = _convert_to_messages(batch, _Message)
        result = None
        failure = None
        messages = [one for turns in (*batch["prompts"], *batch["completions"]) for one in turns]
        try:
            result = self._call_trl(batch, hooks)
        except Exception as error:
            failure = error
        self._reads_messages = any(isinstance(one, _Message) and one.is_read for one in messages)
        if failure is not None and self._reads_messages:
            raise failure
        return result

    def _call_trl(self, batch: Batch, hooks: Mapping[str, Any]) -> Any:
        """Call the function once, with lists that it may change."""
        return self._call_all([{**{name: list(values) for name, values in batch.items()}, **hooks}])[0]

    def _call_verl(self, rows: list[dict[str, Any]], text_name: str, log: Callable[[str, Any], None]) -> Any:
        """Call the function per row, or once if `text_name`, its parameter for completions, is the plural."""
        if text_name == "solution_strs":
            (results,) = self._call_all([{f"{name}s": [row[name] for row in rows] for name in rows[0]}])
        else:
            results = self._call_all([{text_name: row.pop("solution_str")} | row for row in rows])
        return [_read_verl_score(one, log) for one in results] if isinstance(results, list) else results

    def _call_all(self, calls: Sequence[Mapping[str, Any]]) -> list[Any]:
        """Call the function with the accepted part of each mapping. Asynchronous calls run concurrently."""
        parameters = self._signature.parameters
        results = []
        takes_all = any(parameter.kind is parameter.VAR_KEYWORD for parameter in parameters.values())
        for available in calls:
            arguments = {name: value for name, value in available.items() if takes_all or name in parameters}
            try:
                self._signature.bind(**arguments)
            except TypeError as error:
                names = ", ".join(available)
                raise ArgumentError(f"{error}; available columns and arguments: {names}") from None
            results.append(self._function(**arguments))
        futures = {
            index: asyncio.run_coroutine_threadsafe(_await_result(result), _start_event_loop())
            for index, result in enumerate(results)
            if inspect.isawaitable(result)
        }
        for index, future in futures.items():
            results[index] = future.result()
        return [list(result) if inspect.isgenerator(result) else result for result in results]


def _hides_errors(function: Callable[..., Any]) -> bool:
    """Return whether a function seems to read messages in a `try` block, so that it would fail silently on text."""
    with suppress(OSError, TypeError):
        function = getattr(function, "func", function)
        source = inspect.getsource(function if inspect.isroutine(function) else type(function).__call__)
        return "isinstance" not in source and bool(_GUARDED_READ.search(source))
    return False


def _convert_to_messages(batch: Batch, message: Callable[..., dict[str, str]]) -> Batch:
    """Return a batch in which each text prompt and completion is a list of one message."""
    return batch | {
        name: [[message(role=role, content=one)] if isinstance(one, str) else one for one in batch[name]]
        for name, role in (("prompts", "user"), ("completions", "assistant"))
    }


def _build_verl_rows(batch: Batch, answers: Sequence[str], source: str) -> list[dict[str, Any]]:
    """Return verl's arguments for each completion, from verl's columns or else from a plain row."""
    rows = []
    for index, reply in enumerate(batch["completions"]):
        row = {name: values[index] for name, values in batch.items()}
        del row["prompts"], row["completions"], row["completion_ids"]
        holder = row["reward_model"] if isinstance(row.get("reward_model"), Mapping) else row
        rows.append(
            {
                "data_source": row.get("data_source", source),
                "solution_str": reply if isinstance(reply, str) else reply[-1]["content"],
                "ground_truth": holder.get("ground_truth", (answers[index] or None) if answers else None),
                "extra_info": row.get("extra_info", row) or {},
            }
        )
    return rows


def _read_verl_score(result: Any, log: Callable[[str, Any], None]) -> Any:
    """Return a number, a tuple's first item, or a dict's `score`. The dict's other numbers are logged."""
    if isinstance(result, Mapping) and "score" in result:
        for name, value in result.items():
            if name != "score" and isinstance(value, Real):
                log(name, value)
        return result["score"]
    return result[0] if isinstance(result, tuple) and result else result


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
